package gateways

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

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
	Gateways *API
	Store    *store.Store
	Propose  reconcile.Propose
	Log      *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Admission) Run(ctx context.Context) error {
	workers := reconcile.NewWorkers()
	defer workers.Close()

	var changes reconcile.Changes
	unchecked := map[string]bool{}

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

			work := map[string]func(context.Context){}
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

// examine checks a task until it passes. After Answer.Limit it records the failure, which fails the update, and goes
// on, since an update may stay paused until the cause is gone.
func (l *Admission) examine(ctx context.Context, taskID string) {
	began := time.Now()
	excused := false // the last answer was bad, and so was that of the running version
	var telling Answer

	for {
		v := l.Store.View()
		t := v.Task(taskID)
		if !awaitsCheck(v, t) {
			return
		}

		s := v.Service(t.ServiceID)
		answer, err := l.Gateways.checkTask(ctx, v, t)
		overdue := time.Since(began) >= answer.Limit()
		passes := false
		if answer.End != feed.VisitUnanswered || telling.Status == 0 { // a status says more than a later timeout
			telling = answer
		}

		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, ErrNoCheck), !slot.Checked(v, s):
			passes = true
		case err != nil: // a gateway that does not answer must not block all updates
			passes = time.Since(began) >= 2*CheckLimit && t.CheckFailure == ""
		case answer.Grade() == Works:
			passes = true
		case overdue && slot.FailureAction(s, s.Spec) == swarm.UpdateFailureActionContinue:
			passes = true
		default:
			// One error of the running version may be chance, so it must show twice in a row.
			noWorse := answer.Grade() >= l.runningGrade(ctx, v, s)
			passes, excused = noWorse && excused, noWorse
		}

		switch {
		case passes:
			l.write(ctx, taskID, false, "")
			return
		case overdue && err == nil && !excused:
			l.write(ctx, taskID, true, failureOf(telling))
		}

		if !reconcile.Sleep(ctx, CheckPause(time.Since(began))) {
			return
		}
	}
}

// failureOf returns the text for cluster.Task.CheckFailure.
func failureOf(answer Answer) string {
	if answer.Grade() == Missing {
		return answer.String() + ", unlike the running version (if the page is gone on purpose, answer with 410 or a redirect)"
	}

	return answer.String()
}

// runningGrade returns what a new task has to match: the answer of the oldest task with visitors or, if all have had to
// stop first, the last one that is known. A task that refuses connections never matches.
func (l *Admission) runningGrade(ctx context.Context, v store.View, s *cluster.Service) Grade {
	if tasks := servingTasks(v, s.ID); len(tasks) > 0 {
		// A closed port says nothing, since the update may have changed the port of the route. Nor does silence, since the
		// task may have gone with a reboot that the leader has yet to learn of.
		answer, err := l.Gateways.checkTask(ctx, v, tasks[0])
		if err == nil && answer.Grade() != Closed && answer.End != feed.VisitUnanswered {
			l.Gateways.visits.remember(s.ID, answer)
			return answer.Grade()
		}
	}

	return max(l.Gateways.LastGrade(v, s.ID), Broken)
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
