package gateways

import (
	"context"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

// maxFailure is the length of cluster.Task.CheckFailure.
const maxFailure = 1000

// CheckLimit is how long a task that is ready may fail the readiness check. With the undo, it fits into the time for which
// the gateway holds requests during an update.
const CheckLimit = time.Minute

// CheckPause returns the pause before the next check of a site that has failed for some time.
func CheckPause(failing time.Duration) time.Duration {
	return min(50*time.Millisecond+failing/20, 10*time.Second)
}

// Admission is the leader's loop that lets the new tasks of an update have visitors, once they answer no worse than the
// running version. It is the only writer that clears cluster.Task.Unchecked.
type Admission struct {
	Gateways *Checker
	Store    *store.Store
	Propose  reconcile.Propose
	Log      *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Admission) Run(ctx context.Context) error {
	defer l.Gateways.findings.forgetAll() // they would be outdated in its next term
	workers := reconcile.NewWorkers()
	defer workers.Close()

	var changes reconcile.Changes
	unchecked := map[string]bool{}
	surveys := surveys{checker: l.Gateways, due: map[string]bool{}}

	return reconcile.Loop{
		Name: "admission", Store: l.Store, Kinds: []store.Kind{store.KindTask, store.KindService}, Wake: workers.Ended,
		Propose: l.Propose, Log: l.Log,
		Plan: func(time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			changed, _ := changes.Since(v)
			for _, t := range changed {
				if t.Unchecked {
					unchecked[t.ID] = true
				}
			}

			work := surveys.plan(v, changed)
			for id := range unchecked {
				t := v.Task(id)
				switch {
				case t == nil || !t.Unchecked || t.Status.State.Terminal():
					delete(unchecked, id)
				case awaitsCheck(v, t):
					work[id] = func(ctx context.Context) { l.examine(ctx, id) }
				}
			}
			workers.Sync(ctx, work)

			return nil, time.Time{}
		},
	}.Run(ctx)
}

// awaitsCheck reports whether a task lacks only the readiness check. One that another update has overtaken is left to that.
func awaitsCheck(v store.View, t *cluster.Task) bool {
	if t == nil || !t.Unchecked || !t.Active() || !t.Status.Serving {
		return false
	}

	s := v.Service(t.ServiceID)
	return s != nil && !slot.NewOutdated(s, v).Has(t)
}

// examine checks a task until it passes. After the limit of a result it records the failure, which fails the update,
// and goes on, since an update may stay paused until the cause is gone.
func (l *Admission) examine(ctx context.Context, taskID string) {
	e := exam{checker: l.Gateways, began: time.Now()}

	for {
		v := l.Store.View()
		t := v.Task(taskID)
		if !awaitsCheck(v, t) {
			return
		}

		s := v.Service(t.ServiceID)
		r := e.attempt(ctx, v, t)
		overdue := time.Since(e.began) >= r.limit

		switch {
		case ctx.Err() != nil:
			return
		case r.outcome == passed, overdue && slot.FailureAction(s, s.Spec) == swarm.UpdateFailureActionContinue:
			l.write(ctx, taskID, false, "")
			return
		case overdue && r.outcome == failed, overdue && t.CheckFailure == "":
			l.write(ctx, taskID, true, sanitize.Shorten(sanitize.Line(sanitize.WithoutRPC(r.text)), maxFailure))
		}

		if !reconcile.Sleep(ctx, max(CheckPause(time.Since(e.began)), e.links.pause())) {
			return
		}
	}
}

// write sets the fields of a task that are about its check.
func (l *Admission) write(ctx context.Context, taskID string, unchecked bool, failure string) {
	err := reconcile.Edit(ctx, l.Store, l.Propose, func(v store.View) ([]store.Change, error) {
		t := v.Task(taskID)
		if !awaitsCheck(v, t) || unchecked && t.CheckFailure == failure {
			return nil, nil
		}

		next := *t
		next.Unchecked, next.CheckFailure = unchecked, failure
		return []store.Change{store.UpdateTask(&next)}, nil
	})
	if err != nil && reconcile.Sleep(ctx, time.Second) { // the work starts again as soon as it returns
		l.Log.Warn("cannot record the readiness check", "task", taskID, "err", err)
	}
}
