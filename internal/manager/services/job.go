package services

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/slot"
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
			if t.Status.State.Terminal() {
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
