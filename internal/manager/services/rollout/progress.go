package rollout

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
)

// progress describes how far an update is.
type progress struct {
	updatedPlaces int  // places with a task of the current version
	busy          int  // places whose update is in progress; they count towards the parallelism
	unsettled     bool // a new task neither serves nor has ended
	failures      int
	failure       *cluster.Task // the first failed task
	// watchUntil is the end of the monitoring period of the last new task.
	watchUntil time.Time
}

// evaluate returns the progress at r.now. It also records when tasks began to serve, and sets r.wakeAt
// to the next time to check.
func (r *rollout) evaluate() progress {
	var f progress
	for _, pl := range r.places {
		newTasks := slices.DeleteFunc(slices.Clone(pl.Tasks), func(t *cluster.Task) bool {
			return !r.ofThisUpdate(t) || t.Desired == cluster.StateRemove || r.outdated.Has(t) || t.LostWithHost()
		})
		if len(newTasks) == 0 {
			// The successor of a lost task has yet to show that the spec works.
			lost := slices.ContainsFunc(pl.Wanted(), func(t *cluster.Task) bool { return t.LostWithHost() && !r.outdated.Has(t) })
			if lost || r.underway(pl) {
				f.busy++
			}
			f.unsettled = f.unsettled || lost
			continue
		}
		f.updatedPlaces++
		r.evaluatePlace(&f, newTasks)
	}
	return f
}

// ofThisUpdate reports whether a task has the current spec, or another that was written since the previous one. A task of
// another spec that had ended before the update began says nothing about it.
func (r *rollout) ofThisUpdate(t *cluster.Task) bool {
	if t.SpecVersion == r.svc.SpecVersion {
		return true
	}

	u := r.svc.Update
	endedBefore := t.Status.State.Terminal() && u != nil && u.StartedAt != nil && t.UpdatedAt.Before(*u.StartedAt)

	// A previous spec that was edited, as for a new host name of its stack, has the version 0.
	return r.svc.Previous != nil && t.SpecVersion > r.svc.PrevVersion && !endedBefore
}

// underway reports whether a place waits for a new task that was created before the last change of
// the service. Such a task stays if the change does not affect it, as when the service is scaled.
func (r *rollout) underway(pl slot.Place) bool {
	waits := false
	for _, t := range pl.Wanted() {
		if t.Desired == slot.Standby && !r.outdated.Has(t) {
			return !r.passed(t.CreatedAt, r.deadline())
		}
	}
	for _, t := range pl.Wanted() {
		if t.Serves() || t.Status.State.Terminal() {
			return false
		}
		if deadline := r.deadlineOf(t); !r.outdated.Has(t) && deadline.After(r.now) {
			r.wakeAt = reconcile.Sooner(r.wakeAt, deadline)
			waits = true
		}
	}
	return waits
}

// evaluatePlace adds a place to the progress. Its new tasks are sorted, the oldest first.
func (r *rollout) evaluatePlace(f *progress, newTasks []*cluster.Task) {
	for _, t := range newTasks {
		if t.Serves() && t.Status.State == cluster.StateRunning {
			if _, known := r.began[t.ID]; !known {
				r.began[t.ID] = t.Status.At
				// The clock of its node may be ahead, and a task that was checked has served only since then.
				if t.Status.At.After(r.now) || slot.Checked(r.v, r.svc) {
					r.began[t.ID] = r.now
				}
			}
		}
	}
	for _, t := range newTasks {
		if r.failed(t) {
			f.failures++
			if f.failure == nil {
				f.failure = t
			}
			break // a place fails only once
		}
	}
	settled, ok := r.settled(newTasks)
	if !ok || r.awaitsCheck(newTasks) {
		f.busy++
		f.unsettled = true
		return
	}
	if next := reconcile.After(settled, r.cfg.Delay, r.now); next.After(r.now) {
		f.busy++
		r.wakeAt = reconcile.Sooner(r.wakeAt, next)
	}
	if deadline := reconcile.After(settled, r.cfg.Monitor, r.now); deadline.After(f.watchUntil) {
		f.watchUntil = deadline
	}
}

// awaitsCheck reports whether a place without a failure has a task that has yet to pass the readiness check, as after a reboot
// has stopped its first one. The end of the update would let that task have visitors.
func (r *rollout) awaitsCheck(newTasks []*cluster.Task) bool {
	last := newTasks[len(newTasks)-1]
	if !last.Unchecked || last.Desired > cluster.StateRunning || slices.ContainsFunc(newTasks, r.failed) {
		return false
	}

	if deadline := r.deadlineOf(last); deadline.After(r.now) {
		r.wakeAt = reconcile.Sooner(r.wakeAt, deadline)
	}

	return true
}

// settled returns when the update of a place ended: a new task served, or the first one ended or
// reached the deadline.
func (r *rollout) settled(newTasks []*cluster.Task) (time.Time, bool) {
	for _, t := range newTasks {
		if at, ok := r.began[t.ID]; ok {
			return at, true
		}
	}
	first := newTasks[0]
	if first.Status.State.Terminal() || first.CheckFailure != "" {
		return first.Status.At, true
	}
	deadline := r.deadlineOf(first)
	if deadline.After(r.now) {
		r.wakeAt = reconcile.Sooner(r.wakeAt, deadline)
		return time.Time{}, false
	}
	return deadline, true
}

// failed reports whether a new task ended before it served or within the monitoring period, failed the site
// check, or did not serve in time.
func (r *rollout) failed(t *cluster.Task) bool {
	if t.CheckFailure != "" && t.Desired <= cluster.StateRunning {
		return true
	}
	if !t.Status.State.Terminal() {
		_, served := r.began[t.ID]
		// The deadline does not apply to a task with a restart delay (NotBefore), or to one that is no longer wanted.
		return !served && t.Desired <= cluster.StateRunning && !r.deadlineOf(t).After(r.now) && t.NotBefore.IsZero()
	}
	// A task that was stopped, or was created before this update began, is not a failure of the update.
	if !t.EndedByItself() || r.svc.Update.StartedAt != nil && t.CreatedAt.Before(r.svc.Update.StartedAt.Add(-reconcile.ClockSkew)) {
		return false
	}
	if t.Status.State == cluster.StateComplete && r.oneShot() {
		return false
	}
	if at, known := r.began[t.ID]; known {
		return t.Status.At.Sub(at) <= r.cfg.Monitor
	}
	// It is unknown when the task started to serve. An end long after its creation is not an early
	// one.
	return t.Status.At.Sub(t.CreatedAt) <= r.cfg.Monitor+r.deadline()
}

// oneShot reports whether the service is a stack's single task that may end. Pausing its update would spare no other task,
// and would report a success as a problem.
func (r *rollout) oneShot() bool {
	p := r.svc.Spec.TaskTemplate.RestartPolicy
	return p != nil && p.Condition == swarm.RestartPolicyConditionOnFailure && len(r.places) == 1 &&
		r.cfg.FailureAction != swarm.UpdateFailureActionRollback && r.svc.Spec.Labels[cluster.LabelStack] != "" &&
		(r.svc.Spec.EndpointSpec == nil || len(r.svc.Spec.EndpointSpec.Ports) == 0)
}

// deadline returns how long a new task may take to serve. The time that it may wait for the old task is added.
func (r *rollout) deadline() time.Duration {
	return ProgressDeadline + slot.StopWait(r.svc.Spec, r.svc.Spec)
}

// deadlineOf returns when a new task must serve. The period restarts at each election, since there may have been no
// leader to place the task or to receive its status.
func (r *rollout) deadlineOf(t *cluster.Task) time.Time {
	if r.electedAt.After(t.CreatedAt) {
		return reconcile.After(r.electedAt, r.deadline(), r.now)
	}
	return reconcile.After(t.CreatedAt, r.deadline(), r.now)
}
