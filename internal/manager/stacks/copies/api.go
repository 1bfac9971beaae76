// Package copies takes the code or the data of one stack to another: by a promotion, by a copy, and for the check of
// its backups. Each of these is a revision, which package revisions carries out.
package copies

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// API plans copies and promotions on one manager, and implements revisions.Copies. It is safe for concurrent use.
type API struct {
	// Revisions must be set before the first call.
	Revisions *revisions.API

	calls     *calls.Table
	copyFiles func(ctx context.Context, ref, stack string) (string, error)
}

// New registers the calls in the table of a manager. copyFiles returns the reference by which another stack mounts the
// uploaded files of ref.
func New(t *calls.Table, copyFiles func(ctx context.Context, ref, stack string) (string, error)) *API {
	a := &API{calls: t, copyFiles: copyFiles}
	calls.Register(t, "stack.check", calls.Writes, a.checkRestore)

	return a
}

// draft is a submission that takes something from another stack.
type draft struct {
	*revisions.Draft
	temporary temporary

	// closed is the record of a new isolated copy, or nil.
	closed *cluster.Stack
	// images are those that a sealed stack may run from now on.
	images []string
}

// Plan completes the draft of a client's promotion or copy.
func (a *API) Plan(ctx context.Context, d *revisions.Draft) error {
	return (&draft{Draft: d}).takeFromSource(ctx, a, d.Ledger)
}

// SeedPreview gives the first commit of a preview a cleaned copy of the data of its stack, if an admin has asked for
// that.
func (a *API) SeedPreview(ctx context.Context, d *revisions.Draft, stack *compose.Stack) error {
	return (&draft{Draft: d}).seedPreview(ctx, a, stack)
}

// SubmitTemporary submits the stack in which the data for a revision is cleaned or loaded.
func (a *API) SubmitTemporary(ctx context.Context, r *cluster.Revision) error {
	c := r.Copy
	call := cluster.StackCall[skepapi.Submission]{
		Stack: c.Via, Who: r.Who, Body: skepapi.Submission{Cause: cluster.ByCopy, From: c.From, Time: c.Time},
	}

	return a.submit(ctx, call, temporary{TemporaryCopy: cluster.TemporaryCopy{For: r.Stack}, cleans: c.Cleans})
}

// submit submits a temporary stack with all rights, since no client has that stack.
func (a *API) submit(ctx context.Context, c cluster.StackCall[skepapi.Submission], t temporary) error {
	_, err := a.Revisions.SubmitWith(ctx, c, func(ctx context.Context, d *revisions.Draft) error {
		return (&draft{Draft: d, temporary: t}).takeFromSource(ctx, a, d.Ledger)
	})

	return err
}

// editRecord lets f change the record of a stack, and writes it.
func (a *API) editRecord(ctx context.Context, stack string, f func(store.View, *cluster.Stack) error) error {
	if !cluster.ValidStackName(stack) {
		return errs.Invalidf("invalid stack name: %.255q", stack)
	}

	return a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		l := revisions.NewLedger(time.Now(), v, stack)
		if l.Stack.Purge.Active() {
			return nil, l.Stack.ErrRemoving()
		}

		err := f(v, l.Stack)
		return l.Changes(), err
	})
}
