package revisions

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Accept accepts the risks of the blocked revision of a stack, which then goes on.
func (a *API) Accept(ctx context.Context, c cluster.StackCall[struct{}]) (*cluster.Revision, error) {
	return calls.Ask(ctx, a.calls, "stack.accept", c, a.accept)
}

func (a *API) accept(ctx context.Context, c cluster.StackCall[struct{}]) (accepted *cluster.Revision, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, c.Stack)
		held := l.History.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Blocked })
		if held.Number == 0 || !held.OwnedBy(c.Rights) {
			return nil, errs.NotFoundf("the stack %.255s has nothing to accept", c.Stack)
		}
		if err := checkDecider(l.Stack, c, held, "accept the risks of others"); err != nil {
			return nil, err
		}
		if restoring(l.History.Current()) {
			return nil, errRestoring
		}

		r := l.Edit(held.Number)
		r.Accepted = append(r.Accepted, r.Blocked...)
		l.begin(r, a.Records)
		accepted = r.ShownTo(c.Rights)

		return l.Changes(), nil
	})

	return accepted, err
}

// checkDecider returns an error unless a client has submitted a revision, or may decide about the stack's revisions.
func checkDecider(s *cluster.Stack, c cluster.StackCall[struct{}], r *cluster.Revision, action string) error {
	if r.Order != nil && r.Build == nil && c.Client != "" && r.Order.Client.Name == c.Client {
		return nil
	}

	return s.CheckClient(c.Rights, action)
}

// Cancel ends the commits of a stack that are not built yet or, if there is none, fails its revision that is held or
// under way.
func (a *API) Cancel(ctx context.Context, c cluster.StackCall[struct{}]) (struct{}, error) {
	return calls.Ask(ctx, a.calls, "stack.cancel", c, a.cancel)
}

func (a *API) cancel(ctx context.Context, c cluster.StackCall[struct{}]) (struct{}, error) {
	return struct{}{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, c.Stack)
		newest := l.History.Newest()
		open := l.History.Find(func(r *cluster.Revision) bool {
			awaitsRetry := r == newest && r.Build != nil && r.FailedWith(cluster.FailedUnreachable)
			return awaitsRetry || !r.Phase.Ended() && !r.Phase.Serves()
		})
		if open.Number == 0 || !open.OwnedBy(c.Rights) {
			return nil, errs.Conflictf("no build or deploy of the stack %.255s is under way", c.Stack)
		}
		if err := checkDecider(l.Stack, c, open, "cancel the deploys of others"); err != nil {
			return nil, err
		}

		cancelled := cluster.Failure{Code: cluster.FailedCancelled, Detail: "a user has cancelled it"}
		switch r := l.Edit(open.Number); {
		case restoring(r):
			return nil, errRestoring
		case r.Phase == cluster.Failed:
			r.Failure.Code = cluster.FailedCancelled // so that it is not tried again
		case r.Order == nil:
			r.Fail(cancelled, l.Now)
		default:
			l.fail(r, cancelled, a.StateOf(l, r.Order.Rights))
		}

		return l.Changes(), nil
	})
}
