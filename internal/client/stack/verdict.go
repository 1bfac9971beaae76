package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// refreshEvery is how often the tasks are read while nobody sees them.
const refreshEvery = 5 * time.Second

// await shows the progress of the deploy while its outcome equals pending or its automatic rollback runs. With --detach it
// returns once all services are written. It returns a zero Deploy if the managers do not judge the deploy, and an error
// if the deploy has failed or was superseded, or if the wait ends early.
func (r *rollout) await(ctx context.Context, pending cluster.Outcome) (d cluster.Deploy, err error) {
	if r.configID == "" || r.detach && r.written {
		return d, nil
	}
	w, lastAnswer := r.watcher, time.Now()
	var refreshed time.Time
	if settled(r.plan, r.was) && len(w.State) == 0 { // on the first call, the plan's state saves round trips
		for _, s := range r.was.Services {
			w.Record(s.Spec.Name, readiness.Status{Serving: int(s.ServiceStatus.RunningTasks), Wanted: int(s.ServiceStatus.DesiredTasks)})
		}
		refreshed = time.Now()
	}
	err = deploy.Poll(ctx, func() (bool, error) {
		var deploys map[string]cluster.Deploy
		err := deploy.Concurrently(func() (err error) {
			deploys, err = deploysOf(ctx, r.api, w.Stack)
			return err
		}, func() error {
			if !r.progress.due() && time.Since(refreshed) < refreshEvery {
				return nil
			}
			refreshed = time.Now()
			return w.Refresh(ctx)
		})
		switch {
		case err != nil && !deploy.Temporary(err):
			return false, err
		case err == nil && !w.Leaderless:
			d, lastAnswer = deploys[r.configID], time.Now()
			r.show(d.Progress)
			r.progress.show(w, r.started(d.Progress))
			decided := d.Outcome != pending && !rollingBack(d, deploys)
			return decided || r.detach && r.written, nil
		case time.Since(lastAnswer) < deploy.MaxOutage:
			return false, nil
		case err == nil: // the swarm has had no leader for too long
			return false, deploy.NotReadyError{Text: deploy.ErrNoLeader.Error()}
		}
		return false, fmt.Errorf("the outcome of the deploy is not known: %s", err)
	})
	switch {
	case r.detach && r.written:
		return d, nil
	case d.Refused:
		return d, errors.New(d.Reason)
	case d.Outcome == cluster.OutcomeFailed:
		return d, errorOf(context.WithoutCancel(ctx), w, d)
	case errors.Is(err, deploy.ErrTimeout) && d.Reason != "" && d.Service == "": // the deploy waits, but not for a service
		return d, fmt.Errorf("%w: %s", err, d.Reason)
	case err != nil:
		if errors.Is(err, deploy.ErrTimeout) {
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), refreshEvery)
			defer cancel()
			_ = w.Refresh(last) // if this fails, the timeout is explained from the last known state
		}
		return d, w.ExplainTimeout(ctx, r.services(), err)
	case !r.written && d.Outcome == cluster.OutcomeUnfinished:
		return d, deploy.SupersededError(d.Reason)
	case !r.written:
		return d, deploy.SupersededError("another client has changed the stack meanwhile: see 'skep stack history " + w.Stack + "'")
	}
	if r.plan.Changes() || slices.ContainsFunc(r.services(), func(name string) bool { return !w.State[name].Serves() }) {
		_ = w.Refresh(ctx) // only for the summary, whose counts may be older than the verdict
		r.progress.show(w, r.services())
	}
	return d, nil
}

// started returns the services that the deploy has already written, or does not change.
func (r *rollout) started(p cluster.DeployProgress) []string {
	return slices.DeleteFunc(r.services(), func(name string) bool {
		return !r.written && (!p.Planned || slices.ContainsFunc(p.Writes, func(w cluster.ServiceWrite) bool { return w.Name == name && !w.Done }))
	})
}

// rollingBack reports whether the automatic rollback of a deploy has yet to end. That rollback is the deploy which started
// at the moment when d ended.
func rollingBack(d cluster.Deploy, all map[string]cluster.Deploy) bool {
	for _, other := range all {
		if d.RolledBackTo != 0 && other.Started.Equal(d.Ended) && other.Outcome.Pending() {
			return true
		}
	}
	return false
}

// deploysOf returns the last deploy of each revision of a stack, by the id of its config.
func deploysOf(ctx context.Context, api client.APIClient, stack string) (map[string]cluster.Deploy, error) {
	st, err := statusOf(ctx, api, stack)
	deploys := map[string]cluster.Deploy{}
	for _, d := range st.History {
		d.Reason = sanitize.Text(d.Reason)
		deploys[d.ConfigID] = d
	}
	return deploys, err
}

// statusOf returns the deploys of a stack. They are zero if it has no revision.
func statusOf(ctx context.Context, api client.APIClient, stack string) (cluster.StackStatus, error) {
	var all []cluster.StackStatus
	err := rawapi.CallJSON(ctx, api, "GET", "/skep/stacks", nil, &all)
	if at := slices.IndexFunc(all, func(s cluster.StackStatus) bool { return s.Name == stack }); at >= 0 {
		return all[at], err
	}
	return cluster.StackStatus{}, err
}

// errorOf returns the error for a failed deployment, with the logs that the client may read.
func errorOf(ctx context.Context, w *deploy.Watcher, d cluster.Deploy) error {
	if d.Service != "" {
		if r, err := w.API.ServiceInspect(ctx, d.Service, client.ServiceInspectOptions{}); err == nil && r.Service.UpdateStatus != nil {
			if _, hookLog, found := strings.Cut(r.Service.UpdateStatus.Message, "\n"); found {
				d.Reason += "\n" + hookLog
			}
		}
	}
	var task *swarm.Task
	if d.TaskID != "" {
		if r, err := w.API.TaskInspect(ctx, d.TaskID, client.TaskInspectOptions{}); err == nil {
			task = &r.Task
		}
	}
	return w.WithLog(ctx, d.Reason, task)
}

// readDeploys adds the managers' verdicts to the revisions. Without them, the labels still say which ones served.
func readDeploys(ctx context.Context, s *deploy.State, api client.APIClient, stack string) {
	deploys, _ := deploysOf(ctx, api, stack)
	for i, r := range s.Revisions {
		s.Revisions[i].Deploy = deploys[r.ID]
	}
}
