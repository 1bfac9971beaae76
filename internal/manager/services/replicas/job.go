package replicas

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Every write of a job's service starts a new run, unless the job has a schedule. A run has a place for each task that must
// complete: a slot or a node. The restart policy decides whether a failed task is replaced. If
// not, the job continues without that place.

// endRuns stops the tasks of earlier runs and keeps ended ones as history. It reports whether
// there were any to stop. If runs may overlap, it leaves the tasks on available nodes alone and removes
// them from the plan.
func (s *servicePlan) endRuns() (stoppedAny bool) {
	if s.svc.JobIteration == 0 {
		return false
	}
	left, overlap := maxPerPass, slot.ScheduleOf(s.svc).Overlaps()
	continues := func(t *cluster.Task) bool {
		return overlap && t.Iteration != s.svc.JobIteration && t.Desired <= cluster.StateRunning && s.judge(t) == fine
	}
	for i, pl := range s.places {
		if slices.ContainsFunc(pl.Tasks, continues) {
			s.places[i].Tasks = slices.DeleteFunc(slices.Clone(pl.Tasks), continues)
		}
		for _, t := range s.places[i].Tasks {
			desired := cluster.StateRemove
			if t.Status.State.Terminal() || slot.TimedOut(t) {
				desired = cluster.StateComplete
			}
			if t.Iteration == s.svc.JobIteration || t.Desired >= desired || left == 0 {
				continue
			}
			s.want(t, desired)
			stoppedAny, left = true, left-1
		}
	}
	return stoppedAny
}

// timeOut stops the runs that have reached the job's time limit, and reports whether there were any.
func (s *servicePlan) timeOut(tasks []*cluster.Task) (stoppedAny bool) {
	limit := s.svc.Options().JobTimeout
	if limit == 0 || s.svc.JobIteration == 0 {
		return false
	}
	for _, t := range tasks {
		began := s.svc.JobStarted
		if t.Iteration != s.svc.JobIteration {
			began = t.CreatedAt
		}
		switch end := reconcile.After(began, limit, s.now); {
		case t.Desired > cluster.StateRunning || t.Status.Outcome() == cluster.StateComplete || end.IsZero():
		case end.After(s.now):
			s.wakeAt = reconcile.Sooner(s.wakeAt, end)
		// After an election, the node may have yet to report that the task ended in time.
		case s.v.Node(t.NodeID) == nil || s.v.Node(t.NodeID).Status.State != swarm.NodeStateUnknown:
			s.todo.Add(store.UpdateTask(slot.TimeOut(t, limit)))
			stoppedAny = true
		}
	}
	return stoppedAny
}

// endedRun reports whether a task shows that the current run has timed out. The run then gets no more tasks.
func (s *servicePlan) endedRun(t *cluster.Task) bool {
	return t.Iteration == s.svc.JobIteration && slot.TimedOut(t)
}

// replicatedJob creates tasks until enough have completed, up to MaxConcurrent at a time.
func (s *servicePlan) replicatedJob(j *swarm.ReplicatedJob) {
	total := int(*j.TotalCompletions)
	if slot.ScheduleOf(s.svc) != nil { // more replicas count from the next run on
		for _, pl := range s.places {
			for _, t := range s.ofRun(pl).Tasks {
				if job := s.spec(t).Mode.ReplicatedJob; job != nil {
					total = min(total, int(*job.TotalCompletions))
				}
			}
		}
	}
	taken, busy := make([]bool, total+1), 0
	for _, pl := range s.places {
		switch {
		case pl.Key.Slot < 1 || pl.Key.Slot > total:
			s.remove(pl) // history of a larger run
			continue
		case s.done(pl):
		case len(pl.Wanted()) > 0:
			busy++
			s.keep(pl)
		case s.ofRun(pl).Finished(s.policy) == nil:
			continue // the task that ended is not handled yet
		}
		taken[pl.Key.Slot] = true
	}
	maxBusy := min(int(*j.MaxConcurrent), busy+maxPerPass)
	for free := 1; free <= total && busy < maxBusy; free++ {
		if !taken[free] {
			busy++
			s.fill(cluster.SlotKey{Slot: free})
		}
	}
}

// oneOff creates the task of a one-off command, and stops it if it cannot stay on its node. It never creates a second
// one, not even for an old job that a restored swarm has without its task.
func (s *servicePlan) oneOff(tasks []*cluster.Task) {
	if len(tasks) == 0 && s.now.Sub(s.svc.JobStarted) < cluster.OneOffLease {
		s.fill(cluster.SlotKey{Slot: 1})
	}
	for _, t := range tasks {
		if result := s.judge(t); t.Desired <= cluster.StateRunning && result != fine && result != ended {
			s.want(t, cluster.StateShutdown)
		}
	}
}

// done reports whether a place needs no more tasks in this run because one has completed. It stops
// a second task that was created when the first one seemed lost.
func (s *servicePlan) done(pl slot.Place) bool {
	completed := func(t *cluster.Task) bool { return t.Status.State == cluster.StateComplete }
	if s.svc.JobIteration == 0 || !slices.ContainsFunc(s.ofRun(pl).Tasks, completed) {
		return false
	}
	for _, t := range pl.Wanted() {
		if !t.Status.State.Terminal() {
			s.want(t, cluster.StateShutdown)
		}
	}
	return true
}

// ofRun returns a place without the tasks of earlier runs.
func (s *servicePlan) ofRun(pl slot.Place) slot.Place {
	fromEarlierRun := func(t *cluster.Task) bool { return t.Iteration != s.svc.JobIteration }
	if slices.ContainsFunc(pl.Tasks, fromEarlierRun) {
		pl.Tasks = slices.DeleteFunc(slices.Clone(pl.Tasks), fromEarlierRun)
	}
	return pl
}

// missed reports whether a node was added after the run had started, or has come back long after a scheduled one. It
// takes no part in the run.
func (s *servicePlan) missed(n *cluster.Node) bool {
	late := s.svc.Scheduled != nil && s.now.Sub(s.svc.JobStarted) > slot.DefaultLate
	return s.svc.JobIteration > 0 && (late || !n.CreatedAt.Before(s.svc.JobStarted))
}
