package stack

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// ServiceWatch decides, as a deployment does, when a command should stop waiting for one service.
type ServiceWatch struct{ w *watcher }

// WatchService returns a ServiceWatch. before is the service before the command has changed it, and empty for a new one.
func WatchService(api client.APIClient, before swarm.Service) ServiceWatch {
	return ServiceWatch{newWatcher(api, "", &State{Services: []swarm.Service{before}})}
}

// Check reads the tasks of the service. trouble says why a task is missing or that a rollback runs, and is empty
// if nothing is known to be wrong. If the service will not serve, Failed reports true for the error.
func (sw ServiceWatch) Check(ctx context.Context, s swarm.Service) (trouble string, err error) {
	w, name := sw.w, s.Spec.Name
	tasks, err := w.presentTasks(ctx, s)
	if err != nil {
		return "", err
	}
	w.current = &State{Services: []swarm.Service{s}}
	st := w.status(s, tasks)
	trouble = st.Why
	completed := slices.IndexFunc(tasks, func(t swarm.Task) bool { return finishedForGood(t, tasks) })
	switch policy := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{}); {
	case !st.Job && completed >= 0 && st.Why == "" && !scheduled(&s.Spec): // a deployment accepts a completed task, but docker's commands would wait forever
		st.Serving--
		st.setWhy(tasks[completed], "has ended: "+reason(tasks[completed]), restartTimeout)
	case replicasOf(s.Spec.Mode) == nil && st.Wanted == 0 && st.Why == "" && !scheduled(&s.Spec):
		// A global service without any task would count as serving.
		st.Wanted, st.Why, st.GiveUpAfter = 1, "has no task: no active node meets its constraints and platforms", pendingTimeout
	case st.Job && st.FailedTask != nil && ended(*st.FailedTask) && limitsAttempts(policy):
		st.GiveUpAfter = 0 // the swarm says when the job has failed
	}
	if w.record(name, st); trouble == "" && w.onProbation(name) {
		trouble = "has only just started"
	}
	return trouble, w.failure(ctx, name)
}

// finishedForGood reports whether a task has completed, and no later one has taken its place.
func finishedForGood(t swarm.Task, all []swarm.Task) bool {
	return t.Status.State == swarm.TaskStateComplete &&
		!slices.ContainsFunc(all, func(x swarm.Task) bool { return placeOf(x) == placeOf(t) && x.CreatedAt.After(t.CreatedAt) })
}

func limitsAttempts(p *swarm.RestartPolicy) bool {
	return p.Condition == swarm.RestartPolicyConditionNone || p.MaxAttempts != nil && *p.MaxAttempts > 0
}

// LastFailure returns the reason of the newest failed task since the service was changed, with the end of its log,
// or "".
func (sw ServiceWatch) LastFailure(ctx context.Context, s swarm.Service) string {
	t := sw.w.lastFailed(ctx, s)
	if t == nil {
		return ""
	}
	return taskLine(s.Spec.Name, *t, "has ended: "+reason(*t)) + indented(Tail(ctx, sw.w.api, *t))
}

// lastFailed returns the newest task of any spec that has failed since the service was changed, or nil.
func (w *watcher) lastFailed(ctx context.Context, s swarm.Service) *swarm.Task {
	old := cmp.Or(serviceNamed(w.was, s.Spec.Name), &swarm.Service{})
	tasks := slices.DeleteFunc(w.allTasks(ctx, s), func(t swarm.Task) bool { return !endedUnexpectedly(s, t) || t.CreatedAt.Before(old.UpdatedAt) })
	if len(tasks) == 0 {
		return nil
	}
	last := slices.MaxFunc(tasks, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return &last
}

// allTasks returns the tasks of all specs of a service, or none if they cannot be read.
func (w *watcher) allTasks(ctx context.Context, s swarm.Service) []swarm.Task {
	tasks, _ := w.api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
	return tasks.Items
}

// oldRunning returns the number of running tasks that have an earlier spec of a service, or 0 if it is not known.
func (w *watcher) oldRunning(ctx context.Context, s swarm.Service) (n int) {
	all := w.allTasks(ctx, s) // first, so that a task that is created meanwhile does not count
	present, err := w.presentTasks(ctx, s)
	if err != nil {
		return 0
	}
	for _, t := range all {
		if wanted(t) && t.Status.State == swarm.TaskStateRunning && !slices.ContainsFunc(present, func(p swarm.Task) bool { return p.ID == t.ID }) {
			n++
		}
	}
	return n
}

// presentTasks returns the tasks that have the present spec of a service.
func (w *watcher) presentTasks(ctx context.Context, s swarm.Service) ([]swarm.Task, error) {
	tasks, err := w.api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID).Add("_up-to-date", "true")})
	return tasks.Items, err
}
