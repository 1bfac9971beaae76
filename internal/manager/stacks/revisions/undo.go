package revisions

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// fail ends a revision with a failure. It adds an undo, unless f.Stays or the revision says why there is none.
func (l *Ledger) fail(r *cluster.Revision, f cluster.Failure, have *plan.State) {
	order := r.Order
	f.Detail, f.Output = clean(f.Detail), clean(f.Output)
	l.abandon(r)
	l.warnOfConflicts(r)

	if len(order.Before) == 0 { // no service has changed
		r.Fail(f, l.Now)
		return
	}

	target := l.History.Get(order.Fallback)
	if !r.Applied { // it has only taken over the changes of others
		target = have.LastServed(func(*revision.Content) bool { return true })
	}

	if order.FormerValues == nil {
		order.FormerValues = new(l.Stack.Running)
	}

	f.Stays = cmp.Or(f.Stays, stayReason(r, target, f, have))
	r.Fail(f, l.Now)
	if f.Stays == "" {
		r.RolledBackBy = l.Add(undoOf(r, order, target, have), cluster.Waiting).Number
		l.Stack.Undone = slices.Compact(slices.Sorted(slices.Values(slices.Concat(l.Stack.Undone, r.Values))))
		l.postpone(awaitsTurn)
	}
}

// stayReason returns why a failed revision cannot be undone by a return to target, or "".
func stayReason(r, target *cluster.Revision, f cluster.Failure, have *plan.State) cluster.StayReason {
	switch {
	case r.Cause == cluster.ByAutoRollback, r.Cause == cluster.ByRestart, len(r.Restores) > 0:
		return cluster.StaysRollback
	case have.Content(target.ConfigID) == nil, !differsFrom(r, target):
		return cluster.StaysFirst
	}

	if s := have.Content(r.ConfigID).Service(f.Service); s != nil && s.Spec.UpdateConfig != nil {
		if action := s.Spec.UpdateConfig.FailureAction; action != "" && action != swarm.UpdateFailureActionRollback {
			return cluster.StaysAsked
		}
	}

	return ""
}

// differsFrom reports whether a revision that has written services runs other code or values than target did.
func differsFrom(r, target *cluster.Revision) bool {
	return target.ConfigID != r.ConfigID || !store.Equal(r.Order.Values, r.Order.FormerValues)
}

// undoOf returns the revision that returns the services of a failed one to target. It has the rights with which the failed
// one began, whatever has become of them, and no more than the author of target had.
func undoOf(failed *cluster.Revision, order *cluster.Order, target *cluster.Revision, have *plan.State) cluster.Revision {
	undo := cluster.Revision{
		Cause: cluster.ByAutoRollback, RollsBack: failed.Number, BackTo: target.Number, Commit: target.Commit, ConfigID: target.ConfigID,
		Labels: target.Labels, Trusted: target.Trusted, Older: true,
		Order: &cluster.Order{
			Client: order.Client, Rights: order.Rights, Only: slices.Sorted(maps.Keys(order.Before)), Culprit: failed.Failure.Service,
			OrderOptions: cluster.OrderOptions{Prune: true, RegistryAuth: map[string]string{}},
			Values:       *order.FormerValues, OnlyValues: order.OnlyValues && target.ConfigID == failed.ConfigID,
		},
	}

	content := have.Content(target.ConfigID)
	if content.Author != "" && !target.Trusted {
		undo.Order.Limit = target.ConfigID
	}

	// A service that has been removed, or has got an image of another name, needs its former login.
	for _, s := range content.Stack.Services {
		was, live := order.Before[s.Spec.Name], have.Service(s.Spec.Name)
		lostLogin := live == nil || cluster.ImageName(&live.Spec) != was.Image
		if was.RegistryAuth != "" && was.Image == cluster.ImageName(&s.Spec) && lostLogin {
			undo.Order.RegistryAuth[s.Spec.TaskTemplate.ContainerSpec.Image] = was.RegistryAuth
		}
	}

	return undo
}
