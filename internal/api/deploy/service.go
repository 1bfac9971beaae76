package deploy

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/readiness"
)

// ServiceWatch decides, as a deployment does, when a command should stop waiting for one service.
type ServiceWatch struct{ w *Watcher }

// WatchService returns a ServiceWatch. before is the service before the command has changed it, and empty for a new one.
func WatchService(api client.APIClient, before swarm.Service) ServiceWatch {
	return ServiceWatch{NewWatcher(api, "", &State{Services: []swarm.Service{before}})}
}

// Check reads the tasks of the service. trouble says why a task is missing or that a rollback runs, and is empty
// if nothing is known to be wrong. If the service will not serve, Failed reports true for the error.
func (sw ServiceWatch) Check(ctx context.Context, s swarm.Service) (trouble string, err error) {
	w, name := sw.w, s.Spec.Name
	tasks, err := w.Tasks(ctx, s, true)
	if err != nil {
		return "", err
	}
	w.current = &State{Services: []swarm.Service{s}}
	st := w.Observe(s, tasks)
	trouble = st.Why
	completed := slices.IndexFunc(tasks, func(t swarm.Task) bool { return readiness.FinishedForGood(t, tasks) })
	switch policy := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{}); {
	case !st.Job && completed >= 0 && st.Why == "" && !readiness.Scheduled(&s.Spec):
		// A deployment accepts a completed task, but docker's commands would wait forever.
		st.Serving--
		st.SetWhy(tasks[completed], "has ended: "+readiness.Reason(tasks[completed]), readiness.RestartTimeout)
	case readiness.ReplicasOf(s.Spec.Mode) == nil && st.Wanted == 0 && st.Why == "" && !readiness.Scheduled(&s.Spec):
		// A global service without any task would count as serving.
		st.Wanted, st.Why, st.GiveUpAfter = 1, "has no task: no active node meets its constraints and platforms", readiness.PendingTimeout
	case st.Job && st.FailedTask != nil && readiness.Ended(*st.FailedTask) && limitsAttempts(policy):
		st.GiveUpAfter = 0 // the swarm says when the job has failed
	}
	if w.Record(name, st); trouble == "" && w.OnProbation(name) {
		trouble = "has only just started"
	}
	return trouble, w.failure(ctx, name)
}

func limitsAttempts(p *swarm.RestartPolicy) bool {
	return p.Condition == swarm.RestartPolicyConditionNone || p.MaxAttempts != nil && *p.MaxAttempts > 0
}

// LastFailure returns the reason of the newest failed task since the service was changed, with the end of its log,
// or "".
func (sw ServiceWatch) LastFailure(ctx context.Context, s swarm.Service) string {
	t := sw.w.LastFailed(ctx, s)
	if t == nil {
		return ""
	}
	return readiness.TaskLine(s.Spec.Name, *t, "has ended: "+readiness.Reason(*t)) + indented(Tail(ctx, sw.w.API, *t))
}
