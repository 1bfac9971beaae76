package replicas

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// verdict is the state of a wanted task.
type verdict int

const (
	fine     verdict = iota
	ended            // it has ended
	stranded         // its node is down, removed, drained or has rebooted, its volume is held or its network renumbered
	leaving          // its node is drained, but it stays until its replacement serves
	misfit           // its node does not meet the requirements any more
)

// judge returns whether a wanted task can stay, or why not.
func (s *servicePlan) judge(t *cluster.Task) verdict {
	if t.Status.State == cluster.StateOrphaned || t.Status.State == cluster.StateShutdown {
		return stranded
	}
	n := s.v.Node(t.NodeID)
	placed := t.NodeID != "" && t.Slot > 0
	switch {
	case t.Status.State.Terminal():
		return ended
	case placed && n.Down(), slot.Held(s.v, t):
		return stranded
	case placed && t.MayBeAlive() && t.Status.State < cluster.StateReady && slot.LacksData(s.v, t): // its successor shows what to do
		return stranded
	case placed && slot.AwaitsMove(s.v, t):
		return fine
	case placed && n.Draining() && slot.AwaitsGroup(s.v, t):
		s.wakeAt = reconcile.Sooner(s.wakeAt, s.now.Add(time.Second)) // the move changes nothing in this service
		return fine
	case s.v.HasStaleAddr(t) && (!cluster.Job(s.svc.Spec) || t.Status.State < cluster.StateRunning): // a job may finish
		return stranded
	case placed && n.Draining() && t.Status.State == cluster.StateRunning && s.startFirst(t):
		return leaving
	case placed && n.Draining():
		return stranded
	case placed && s.hasNoNode(t): // it was created for this node, which has no room for it
		return stranded
	case t.NodeID != "" && t.MayBeAlive() && n.Ready() && (s.misfits[t.ID] || !s.matcherOf(s.spec(t)).match(n) || s.withdrawn(t)):
		return misfit
	}
	return fine
}

// withdrawn reports whether a task uses a cluster volume that must not be used any more.
func (s *servicePlan) withdrawn(t *cluster.Task) bool {
	return slices.ContainsFunc(t.Volumes, func(id string) bool { return store.Volumes.Get(s.v, id).Withdrawn() })
}

// startFirst reports whether the successor of a task starts before it stops.
func (s *servicePlan) startFirst(t *cluster.Task) bool {
	return cluster.StartsFirst(s.svc.Spec) && slot.MayOverlap(s.v, t)
}

// keep maintains a place that should have a task: it replaces ended or lost tasks, stops
// duplicates and starts waiting tasks.
func (s *servicePlan) keep(pl slot.Place) {
	if s.resume(pl) {
		return
	}
	var good, deadTasks, leavingTasks []*cluster.Task
	verdicts := map[*cluster.Task]verdict{}
	for _, t := range pl.Wanted() {
		verdicts[t] = s.judge(t)
		switch verdicts[t] {
		case fine:
			good = append(good, t)
		case leaving:
			leavingTasks = append(leavingTasks, t)
		default:
			deadTasks = append(deadTasks, t)
		}
	}
	s.replace(pl, good, deadTasks, verdicts)
	s.replaceDrained(pl, good, deadTasks, leavingTasks)
	s.stopDuplicates(good)
	s.start(pl)
}

// resumeAfter is how long a node that was down has to report that a task has ended, before the task is resumed.
const resumeAfter = 2 * time.Second

// resume makes a task wanted again whose node has returned, and removes its successor. It reports whether it has done so.
func (s *servicePlan) resume(pl slot.Place) bool {
	for _, t := range pl.Tasks {
		if t.Desired != cluster.StateShutdown || t.Status.State != cluster.StateRunning || !s.v.Node(t.NodeID).Up() || !slot.MayResume(s.v, t) {
			continue
		}
		if at := reconcile.After(s.v.Node(t.NodeID).Status.Since, resumeAfter, s.now); at.After(s.now) {
			s.wakeAt = reconcile.Sooner(s.wakeAt, at)
			return false
		}
		group := []store.Change{s.desire(t, cluster.StateRunning)}
		for _, next := range pl.Wanted() {
			group = append(group, s.desire(next, cluster.StateRemove))
		}
		s.todo.Add(group...)
		return true
	}
	return false
}

// replace stops deadTasks and creates a new one, unless another task covers the place or
// the restart policy forbids it.
func (s *servicePlan) replace(pl slot.Place, good, deadTasks []*cluster.Task, verdicts map[*cluster.Task]verdict) {
	if len(deadTasks) == 0 {
		return
	}
	runs := func(t *cluster.Task) bool { return verdicts[t] != ended }
	// Without addresses and ports, replace tasks only if the allocation has failed and all of them have ended.
	if !s.allocated() && (!s.allocationFailed() || slices.ContainsFunc(deadTasks, runs)) {
		return // nothing can be created yet, and stopping the task now would lose the reason
	}
	// A task that failed during its restart delay has not used up the delay.
	for _, t := range deadTasks {
		if at := s.notBefore(t); verdicts[t] == ended && t.Desired <= cluster.StateReady && at.After(s.now) &&
			s.policy(t).ShouldReplace(t, pl.Tasks) {
			s.wakeAt = reconcile.Sooner(s.wakeAt, at)
			return
		}
	}
	var group []store.Change
	needsSuccessor, delay := false, time.Duration(0)
	for _, t := range deadTasks {
		end := s.desire(t, cluster.StateShutdown)
		if verdicts[t] == misfit { // it still runs and uses its host ports and its place
			end.Task.Rejected = rejectedErr
		}
		group = append(group, end)
		if s.covered(t, good) {
			continue
		}
		policy := s.policy(t)
		if verdicts[t] != ended {
			needsSuccessor = true
		} else if policy.ShouldReplace(t, pl.Tasks) {
			needsSuccessor = true
			// The restart delay is for failed tasks, not for lost hosts.
			if n := s.v.Node(t.NodeID); !n.Down() && !n.Draining() {
				delay = max(delay, slot.PauseAfter(t, s.svc, policy.Delay))
			}
		}
	}
	if needsSuccessor {
		group = append(group, store.CreateTask(s.successor(pl, deadTasks, delay)))
	}
	s.todo.Add(group...)
}

// notBefore returns the end of a task's restart delay, or zero.
func (s *servicePlan) notBefore(t *cluster.Task) time.Time {
	if t.NotBefore.IsZero() {
		return t.NotBefore
	}
	return reconcile.After(t.CreatedAt, t.NotBefore.Sub(t.CreatedAt), s.now)
}

// covered reports whether another task of the place already replaces t.
func (s *servicePlan) covered(t *cluster.Task, good []*cluster.Task) bool {
	if s.outdated.Has(t) {
		return len(good) > 0
	}
	return slices.ContainsFunc(good, func(o *cluster.Task) bool { return !s.outdated.Has(o) })
}

// successor returns the next task of a place. It starts after the restart delay and after the old
// task has stopped.
func (s *servicePlan) successor(pl slot.Place, deadTasks []*cluster.Task, delay time.Duration) *cluster.Task {
	desired, notBefore := cluster.StateRunning, time.Time{}
	if delay > 0 {
		desired, notBefore = cluster.StateReady, s.now.Add(delay)
	}
	for _, t := range pl.Tasks {
		if s.stillStops(t) || slices.Contains(deadTasks, t) && s.alive(t) {
			desired = cluster.StateReady
		}
	}
	if len(pl.Wanted()) > len(deadTasks) && slices.ContainsFunc(deadTasks, func(t *cluster.Task) bool { return t.Desired == slot.Standby }) {
		desired = slot.Standby
	}
	return slot.NewTask(s.v, s.svc, pl.Key, desired, notBefore)
}

// alive reports whether a task is active on a node that exists and is not down.
func (s *servicePlan) alive(t *cluster.Task) bool {
	return t.MayBeAlive() && !s.v.Node(t.NodeID).Down()
}

// stillStops reports whether a task that should stop may still be running.
func (s *servicePlan) stillStops(t *cluster.Task) bool {
	return t.Desired > cluster.StateRunning && s.alive(t)
}

// replaceDrained replaces tasks on drained nodes for services with the update order start-first.
// The old task stops when the new one serves.
func (s *servicePlan) replaceDrained(pl slot.Place, good, deadTasks, leavingTasks []*cluster.Task) {
	if len(leavingTasks) == 0 {
		return
	}
	if slices.ContainsFunc(good, func(t *cluster.Task) bool { return t.Serves() || s.hasNoNode(t) }) {
		for _, t := range leavingTasks {
			s.want(t, cluster.StateShutdown)
		}
		return
	}
	if len(good) > 0 || len(deadTasks) > 0 || !s.allocated() {
		return
	}
	// The old task is written even if nothing changes in it. If package rollout replaces it at the
	// same time, one of the two writes fails.
	s.todo.Add(s.desire(leavingTasks[0], leavingTasks[0].Desired),
		store.CreateTask(slot.NewTask(s.v, s.svc, pl.Key, cluster.StateRunning, time.Time{})))
}

// hasNoNode reports whether a task is pending with an error and older than slot.RoomTimeout, and schedules a check if it
// is younger. The task that it replaces on a drained node is then stopped without waiting for it.
func (s *servicePlan) hasNoNode(t *cluster.Task) bool {
	if t.Status.State != cluster.StatePending || t.Status.Err == "" {
		return false
	}
	at := reconcile.After(t.CreatedAt, slot.RoomTimeout, s.now)
	if at.After(s.now) {
		s.wakeAt = reconcile.Sooner(s.wakeAt, at)
		return false
	}
	return true
}

// stopDuplicates stops duplicate tasks of the current spec in a place. With start-first, the
// others stay until the newest one serves. Tasks of an old spec belong to an update and are
// handled by package rollout.
func (s *servicePlan) stopDuplicates(good []*cluster.Task) {
	var upToDate []*cluster.Task
	for _, t := range good {
		if !s.outdated.Has(t) {
			upToDate = append(upToDate, t)
		}
	}
	if len(upToDate) < 2 {
		return
	}
	best := slices.MinFunc(upToDate, func(a, b *cluster.Task) int { return int(b.Status.State) - int(a.Status.State) })
	if newest := upToDate[len(upToDate)-1]; s.startFirst(best) && newest != best {
		if newest.Serves() {
			best = newest
		} else if !s.hasNoNode(newest) {
			upToDate = upToDate[:len(upToDate)-1]
		}
	}
	for _, t := range upToDate {
		if t != best {
			s.want(t, cluster.StateShutdown)
		}
	}
}

// stopTimeout returns how long the next task of a place waits for one that stops. A replica that was scaled away and
// is needed again does not wait for a long stop, unless it is the only one.
func (s *servicePlan) stopTimeout(old *cluster.Task) time.Duration {
	if r := s.svc.Spec.Mode.Replicated; old.Desired == cluster.StateRemove && r != nil && r.Replicas != nil && *r.Replicas > 1 {
		return slot.OldTaskTimeout
	}
	return slot.OldTaskTimeout + slot.StopWait(s.spec(old), s.svc.Spec)
}

// start starts waiting tasks (READY or slot.Standby) after their restart delay, when the old task
// has ended, its node is down for slot.FenceWait, or stopTimeout has passed.
func (s *servicePlan) start(pl slot.Place) {
	for _, t := range pl.Wanted() {
		if t.Desired > cluster.StateReady || t.Status.State.Terminal() || t.Desired == slot.Standby && len(pl.Wanted()) > 1 {
			continue
		}
		at := s.notBefore(t)
		for _, old := range pl.Tasks {
			if wait := slot.FenceWait(s.v, old); wait > 0 {
				if end := reconcile.After(s.v.Node(old.NodeID).Status.Since, wait, s.now); end.After(at) {
					at = end
				}
			}
			if !s.stillStops(old) {
				continue
			}
			stopped := t.CreatedAt
			if t.Desired == slot.Standby {
				stopped = old.UpdatedAt
			}
			if timeout := reconcile.After(stopped, s.stopTimeout(old), s.now); timeout.After(at) {
				at = timeout
			}
		}
		if at.After(s.now) {
			s.wakeAt = reconcile.Sooner(s.wakeAt, at)
			continue
		}
		if result := s.judge(t); result == fine {
			s.want(t, cluster.StateRunning)
		}
	}
}
