package stacks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Execute runs an executor with an API that has the rights of a client. So the leader can write nothing for a client that
// the client could not write itself.
type Execute func(ctx context.Context, as cluster.Submitter, e *deploy.Executor) error

// order returns the order of the pending deploy while the leader has yet to write its services, or else nil.
func (x *record) order() *cluster.DeployOrder {
	if x.Open == nil || x.Open.Order == nil || !x.Last().Outcome.Pending() {
		return nil
	}
	return x.Open.Order
}

// restoring reports whether a rollback with data may have stopped services. No other deploy may begin until that rollback
// has written them again.
func (x *record) restoring() bool {
	return x.order() != nil && x.order().Data && x.Last().Progress.Planned
}

// errObsolete ends the executor of an order that is no longer wanted. It is not cancelled instead, because a write that
// arrives late would undo one of the next order.
var errObsolete = errors.New("the deploy has ended")

// execute carries out the order of a stack, and records how that has ended. If ctx ends first, the next leader continues.
func (l *Loop) execute(ctx context.Context, stack string) {
	v := l.Store.View()
	x := newRecord(time.Now(), v, stack, revisions(v)[stack])
	order := x.order()
	if order == nil {
		return
	}
	// edit applies f to the current record and writes it. It fails if the order is obsolete or its client has lost rights.
	edit := func(f func(*record)) error {
		return reconcile.Edit(ctx, l.Store, l.Propose, func(v store.View) ([]store.Change, error) {
			x := newRecord(time.Now(), v, stack, revisions(v)[stack])
			if o := x.order(); o == nil || !o.Started.Equal(order.Started) || x.Removing {
				return nil, errObsolete
			} else if err := x.checkGrant(); err != nil {
				return nil, err
			} else if f(x); !x.changed() {
				return nil, nil
			}
			return x.changes(), nil
		})
	}
	r, err := parse(store.Configs.Get(v, x.Last().ConfigID))
	e := &deploy.Executor{Revision: r, Order: *order, Progress: deploy.CopyProgress(x.Last().Progress)}
	e.Save = func(_ context.Context, p cluster.DeployProgress) error { return edit(func(x *record) { x.advance(p) }) }
	if err == nil {
		err = l.Execute(ctx, x.Open.Client, e)
	}
	if err == nil || errors.Is(err, errObsolete) || ctx.Err() != nil {
		return
	}
	if err := edit(func(x *record) { x.stop(e.Progress, err) }); err != nil {
		reconcile.Sleep(ctx, time.Second) // the loop calls execute again as soon as it returns
	}
}

// advance records the progress of the open deploy, and drops its order once all services are written.
func (x *record) advance(p cluster.DeployProgress) {
	d := x.deploy()
	if d.Progress, d.Reason = p, ""; p.Waits != "" {
		d.Reason = "it waits for " + p.Waits
	}
	for _, w := range p.Writes {
		if !slices.Contains(x.Open.Changed, w.Name) {
			x.Open.Changed = append(slices.Clip(x.Open.Changed), w.Name)
		}
	}
	x.Open.Services = slices.DeleteFunc(slices.Clone(x.Open.Services), func(name string) bool { return slices.Contains(p.Skipped, name) })
	if !p.Written {
		return
	}
	// No client follows the progress of an automatic rollback, so its warnings are added to the reason of the failed deploy.
	if failed := x.undoneDeploy(); failed != nil {
		rollbackLine := rolledBackLine(failed.RolledBackTo)
		lines := append([]string{strings.TrimSuffix(failed.Reason, rollbackLine)}, p.Warnings...)
		failed.Reason = clean(strings.Join(lines, "\n") + rollbackLine)
	}
	if x.Open.Order, x.Open.Renewed = nil, (time.Time{}); len(x.Open.Changed) == 0 { // there is nothing to watch or to undo
		x.Open.Before = nil
	}
}

// stop records why the order of the open deploy cannot be completed. Unless another client has interfered, it sets
// Open.Blocked, for which the judge then fails the deploy.
func (x *record) stop(p cluster.DeployProgress, err error) {
	p.Waits, p.Written = "", false
	x.advance(p)
	if x.Open.Order = nil; errors.As(err, new(deploy.SupersededError)) { // a user is at work, so nothing is undone
		x.set(cluster.OutcomeUnfinished, err.Error()+": deploy again to complete the revision")
		return
	}
	notReady, isNotReady := errors.AsType[deploy.NotReadyError](err)
	d := x.deploy()
	x.Open.Blocked, d.Refused, d.Service, d.TaskID = clean(deploy.Message(err)), !isNotReady, notReady.Service, notReady.TaskID
}

// checkGrant returns an error if the client of the open deploy may have lost rights since it began.
func (x *record) checkGrant() error {
	if x.Open.Grant == "" {
		return nil
	}
	g := store.Grants.Get(x.v, x.Open.Grant)
	if g == nil || !g.Expires.IsZero() && x.now.After(g.Expires) || !g.ClientRights.Equal(x.Open.GrantRights) {
		return fmt.Errorf("the access of %s has ended or changed", x.Open.Client.Name)
	}
	return nil
}
