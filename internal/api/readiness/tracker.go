// Package readiness decides from the objects of the Engine API whether a changed service serves, is on its way, or has
// failed. Managers judge deploys by it, and commands show their progress.
package readiness

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/statustext"
)

// TaskLister returns the tasks of a service: those of its present spec, or all.
type TaskLister func(ctx context.Context, s swarm.Service, present bool) ([]swarm.Task, error)

// Tracker follows the status of services after a change. The keys of its exported maps are their names.
type Tracker struct {
	Was   map[string]*swarm.Service // before the change
	State map[string]Status
	Tasks TaskLister

	since    map[string]time.Time     // when a service's status has last changed
	failed   map[string]bool          // failed tasks, by id
	failures map[string]map[place]int // number of failed tasks, by service
}

// NewTracker returns a Tracker. was are the services before the change.
func NewTracker(tasks TaskLister, was ...swarm.Service) *Tracker {
	w := &Tracker{
		Was: map[string]*swarm.Service{}, State: map[string]Status{}, Tasks: tasks,
		since: map[string]time.Time{}, failed: map[string]bool{}, failures: map[string]map[place]int{},
	}
	for _, s := range was {
		w.Was[s.Spec.Name] = &s
	}
	return w
}

// Ready reports whether a service serves. With steady it must have done so for a while, because some programs exit as
// soon as they have read their settings.
func (w *Tracker) Ready(name string, steady bool) bool {
	return w.State[name].Serves() && !w.OnProbation(name) && (!steady || time.Since(w.since[name]) >= steadyTime)
}

// GivesUp reports whether a service will not run: its status has not changed for GiveUpAfter. For a task that
// waits for a node, the limit grows by the stop grace period of tasks that are still stopping.
func (w *Tracker) GivesUp(ctx context.Context, s swarm.Service) bool {
	st, waited := w.State[s.Spec.Name], time.Since(w.since[s.Spec.Name])
	if st.Serves() || st.GiveUpAfter == 0 || st.GiveUpAfter != Immediately && waited < st.GiveUpAfter {
		return false
	}
	return st.GiveUpAfter != PendingTimeout || !slices.ContainsFunc(w.allTasks(ctx, s), func(t swarm.Task) bool {
		c := t.Spec.ContainerSpec // a task that stops may have the room that the new one needs
		return !Wanted(t) && !Ended(t) && c != nil && c.StopGracePeriod != nil && waited-PendingTimeout < *c.StopGracePeriod
	})
}

// withoutOldRollback removes the status of a rollback that began before the deployment. If that rollback has paused,
// it counts as a paused update.
func (w *Tracker) withoutOldRollback(s swarm.Service) swarm.Service {
	u, old := s.UpdateStatus, w.Was[s.Spec.Name]
	if !isRollback(u) || old == nil {
		return s
	}
	was := old.UpdateStatus
	same := isRollback(was) && was.StartedAt != nil && u.StartedAt != nil && was.StartedAt.Equal(*u.StartedAt)
	// The status of a hook may have hidden an earlier rollback when the deployment began.
	hidden := u.CompletedAt != nil && u.CompletedAt.Before(old.UpdatedAt)
	switch {
	case same && u.State == swarm.UpdateStateRollbackPaused:
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: u.Message}
	case same || hidden:
		s.UpdateStatus = nil
	}
	return s
}

func isRollback(u *swarm.UpdateStatus) bool {
	return u != nil && strings.HasPrefix(string(u.State), "rollback")
}

// Observe returns the status of a service. tasks are those of its present spec.
func (w *Tracker) Observe(s swarm.Service, tasks []swarm.Task) Status {
	w.count(s, tasks)
	return statusOf(w.withoutOldRollback(s), tasks, w.failures[s.ID])
}

// Record stores the status of a service, and the time if it has changed.
func (w *Tracker) Record(name string, st Status) {
	old := w.State[name]
	if w.since[name].IsZero() || st.Serving != old.Serving || st.Wanted != old.Wanted || st.Started != old.Started ||
		st.Why != old.Why || st.Failures != old.Failures {
		w.since[name] = time.Now()
	}
	w.State[name] = st
}

// OnProbation reports whether the tasks of a service have yet to show that they keep running.
func (w *Tracker) OnProbation(name string) bool {
	return time.Since(w.since[name]) < w.State[name].Probation
}

// count adds new failures to w.failures, which outlasts the tasks that the swarm deletes. Tasks that had failed
// before the deployment do not count: the deployment may have fixed the cause. Neither do crashes of a new service while
// another one starts, which it may need.
func (w *Tracker) count(s swarm.Service, tasks []swarm.Task) {
	counts := w.failures[s.ID]
	predateDeploy := counts == nil && w.Was[s.Spec.Name] != nil
	if counts == nil {
		counts = map[place]int{}
		w.failures[s.ID] = counts
	}
	for _, t := range tasks {
		if !endedUnexpectedly(s, t) || w.failed[t.ID] {
			continue
		}
		w.failed[t.ID] = true
		if !predateDeploy && (w.Was[s.Spec.Name] != nil || t.Status.State != swarm.TaskStateFailed || !w.otherStarts(s.Spec.Name)) {
			counts[placeOf(t)]++
		}
	}
}

// otherStarts reports whether a service other than the named one is making its first try to start, or is a job that runs.
func (w *Tracker) otherStarts(name string) bool {
	for other, st := range w.State {
		if other != name && !st.Serves() && (st.Why == "" || st.Reason == statustext.TaskStartsSlowly) && st.Now != "" {
			return true
		}
	}
	return false
}
