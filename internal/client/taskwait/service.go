package taskwait

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/readiness"
)

// notReadyError is the error of a service that does not start, or of a job that does not complete.
type notReadyError string

func (e notReadyError) Error() string { return string(e) }

// Failed reports whether an error says that a service will not serve.
func Failed(err error) bool { return errors.As(err, new(notReadyError)) }

// ServiceWatch decides, as the leader does in a deploy, when a command should stop waiting for one service.
type ServiceWatch struct {
	api client.APIClient
	w   *readiness.Tracker
}

// WatchService returns a ServiceWatch. before is the service before the command has changed it, and empty for a new one.
func WatchService(api client.APIClient, before swarm.Service) ServiceWatch {
	return ServiceWatch{api, readiness.NewTracker(tasksOf(api), before)}
}

func tasksOf(api client.APIClient) readiness.TaskLister {
	return func(ctx context.Context, s swarm.Service, presentSpecOnly bool) ([]swarm.Task, error) {
		filters := make(client.Filters).Add("service", s.ID)
		if presentSpecOnly {
			filters.Add("_up-to-date", "true")
		}
		r, err := api.TaskList(ctx, client.TaskListOptions{Filters: filters})
		return r.Items, err
	}
}

// Check reads the tasks of the service. trouble says why a task is missing or that a rollback runs, and is empty
// if nothing is known to be wrong. If the service will not serve, Failed reports true for the error.
func (sw ServiceWatch) Check(ctx context.Context, s swarm.Service) (trouble string, err error) {
	w, name := sw.w, s.Spec.Name
	tasks, err := w.Tasks(ctx, s, true)
	if err != nil {
		return "", err
	}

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
	if !w.GivesUp(ctx, s) {
		return trouble, nil
	}

	return trouble, explain(ctx, sw.api, w, s)
}

// explain returns the error of a service that will not serve, with the end of a task's log.
func explain(ctx context.Context, api client.APIClient, w *readiness.Tracker, s swarm.Service) error {
	text, task := w.Explain(ctx, s)
	if task != nil {
		text += Output(Tail(ctx, api, *task), task.ID)
	}
	return notReadyError(text)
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
	return readiness.TaskLine(s.Spec.Name, *t, "has ended: "+readiness.Reason(*t)) + Indented(Tail(ctx, sw.api, *t))
}
