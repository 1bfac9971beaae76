package readiness

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/statustext"
)

// Explain says why a service does not serve, and returns the task whose log may say more, or nil.
func (w *Tracker) Explain(ctx context.Context, s swarm.Service) (text string, task *swarm.Task) {
	name, st := s.Spec.Name, w.State[s.Spec.Name]
	switch old := w.oldRunning(ctx, s); {
	case st.RolledBack:
		text = fmt.Sprintf("the update of service %s %s", name, st.Why)
		if st.FailedTask = w.LastFailed(ctx, s); st.FailedTask == nil {
			return text, nil
		}
		st.Why = "has ended: " + Reason(*st.FailedTask)
	case st.Reason == statustext.HookFailed:
		return fmt.Sprintf("the update of service %s has stopped: %s", name, st.Why), nil
	case st.Job:
		text = fmt.Sprintf("job %s is not done: %d of %d tasks completed", name, st.Serving, st.Wanted)
	case st.Serving >= st.Wanted || st.Reason.AwaitsHook(): // the old tasks run
		text = fmt.Sprintf("the update of service %s is not complete", name)
	case old > 0:
		text = fmt.Sprintf("the update of service %s is not complete: %d of %d new tasks run, and %d of the previous version",
			name, st.Serving, st.Wanted, old)
	default:
		text = fmt.Sprintf("service %s does not serve: %d of %d tasks run", name, st.Serving, st.Wanted)
	}
	if st.Why == "" {
		return text, nil
	}
	return text + "\n" + TaskLine(name, *cmp.Or(st.FailedTask, &swarm.Task{}), st.Why), st.FailedTask
}

// TaskLine returns text behind the name of a task.
func TaskLine(service string, t swarm.Task, text string) string {
	if t.Slot == 0 {
		return service + " " + text
	}
	return fmt.Sprintf("%s.%d %s", service, t.Slot, text)
}

// LastFailed returns the newest task of any spec that has failed since the service was changed, or nil.
func (w *Tracker) LastFailed(ctx context.Context, s swarm.Service) *swarm.Task {
	old := cmp.Or(w.Was[s.Spec.Name], &swarm.Service{})
	tasks := slices.DeleteFunc(w.allTasks(ctx, s), func(t swarm.Task) bool { return !endedUnexpectedly(s, t) || t.CreatedAt.Before(old.UpdatedAt) })
	if len(tasks) == 0 {
		return nil
	}
	last := slices.MaxFunc(tasks, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return &last
}

// allTasks returns the tasks of all specs of a service, or none if they cannot be read.
func (w *Tracker) allTasks(ctx context.Context, s swarm.Service) []swarm.Task {
	tasks, _ := w.Tasks(ctx, s, false)
	return tasks
}

// oldRunning returns the number of running tasks that have an earlier spec of a service, or 0 if it is not known.
func (w *Tracker) oldRunning(ctx context.Context, s swarm.Service) (n int) {
	all := w.allTasks(ctx, s) // first, so that a task that is created meanwhile does not count
	present, err := w.Tasks(ctx, s, true)
	if err != nil {
		return 0
	}
	for _, t := range all {
		if Wanted(t) && t.Status.State == swarm.TaskStateRunning && !slices.ContainsFunc(present, func(p swarm.Task) bool { return p.ID == t.ID }) {
			n++
		}
	}
	return n
}
