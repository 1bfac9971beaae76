package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
)

// reporter tells the managers how far a deployment is, so that they can judge it.
type reporter struct {
	api  client.APIClient
	plan *deploy.Plan
	// configID is that of the revision. It is empty while the managers do not judge the deployment.
	configID string
}

// begin announces the deployment, and renews it until ctx ends. It is no error if the managers are older than 1.2, or if
// the revision was too large to be stored.
func (r *reporter) begin(ctx context.Context) error {
	if r.plan.RevisionName == "" {
		return nil
	}
	report := cluster.DeployReport{Step: cluster.DeployBegin, Services: r.plan.ServiceNames(), Watch: r.plan.Watched}
	for _, s := range r.plan.Steps {
		if s.Kind == deploy.KindService && s.Verb != deploy.Keep {
			report.Changed = append(report.Changed, s.Name)
		}
	}
	d, err := r.send(ctx, report)
	if errdefs.IsNotImplemented(err) || errdefs.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	r.configID = d.ConfigID
	go func() {
		for poll.Sleep(ctx, cluster.DeployLease/4) == nil {
			_, _ = r.send(ctx, cluster.DeployReport{Step: cluster.DeployRenew}) // the next one may arrive
		}
	}()
	return nil
}

// end reports the result of writing the services, and returns it. After a refusal or an interruption the lease runs out.
func (r *reporter) end(ctx context.Context, err error) error {
	var blocked deploy.NotReadyError
	switch {
	case r.configID == "":
	case err == nil:
		_, err = r.send(ctx, cluster.DeployReport{Step: cluster.DeployApplied})
	case errors.As(err, &blocked):
		reason, _, _ := strings.Cut(blocked.Text, "\n") // lines of a log may follow
		_, sendErr := r.send(ctx, cluster.DeployReport{Step: cluster.DeployBlocked, Reason: reason})
		err = errors.Join(err, sendErr)
	}
	return err
}

func (r *reporter) send(ctx context.Context, report cluster.DeployReport) (d cluster.Deploy, err error) {
	err = rawapi.CallJSON(ctx, r.api, "POST", "/skep/revisions/"+r.plan.RevisionName+"/deploy", report, &d)
	return d, err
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

// awaitVerdict shows the progress of a deployment while the managers give it the outcome from. It returns a zero Deploy if
// the revision is gone, and an error if the deployment has failed.
func awaitVerdict(ctx context.Context, w *deploy.Watcher, r *reporter, from cluster.Outcome, progress *progress) (d cluster.Deploy, err error) {
	names, answered, interval := r.plan.ServiceNames(), time.Now(), deploy.PollInterval
	if from == cluster.OutcomeWatching {
		interval = time.Second
	}
	if !r.plan.Changes() { // the managers have usually decided by now, and one refresh is enough
		var deploys map[string]cluster.Deploy
		err := deploy.Concurrently(func() error { return w.Refresh(ctx) }, func() (err error) {
			deploys, err = deploysOf(ctx, w.API, w.Stack)
			return err
		})
		pending := slices.ContainsFunc(names, func(name string) bool { return !w.State[name].Serves() })
		if d := deploys[r.configID]; err == nil && d.Outcome == cluster.OutcomeServed && !pending {
			progress.show(w, names)
			return d, nil
		}
	}
	err = poll.Until(ctx, interval, func() (bool, error) {
		err := w.Refresh(ctx)
		var deploys map[string]cluster.Deploy
		if err == nil {
			deploys, err = deploysOf(ctx, w.API, w.Stack)
		}
		switch {
		case err != nil && !deploy.Temporary(err):
			return false, err
		case err == nil && !w.Leaderless:
			d, answered = deploys[r.configID], time.Now()
			progress.show(w, names)
			return d.Outcome != from, nil
		case time.Since(answered) < deploy.MaxOutage: // a new plan would repeat a deployment that the managers have rolled back
			return false, nil
		case err == nil:
			return false, deploy.NotReadyError{Text: deploy.ErrNoLeader.Error()}
		}
		return false, fmt.Errorf("the outcome of the deploy is not known: %s", err)
	})
	switch {
	case errors.Is(err, deploy.ErrTimeout) && d.Reason != "" && d.Service == "":
		return d, fmt.Errorf("%w: %s", err, d.Reason)
	case err != nil:
		return d, w.ExplainTimeout(ctx, names, err)
	case d.Outcome == cluster.OutcomeFailed:
		return d, errorOf(ctx, w, d)
	}
	_ = w.Refresh(ctx) // only for the summary, whose counts may be older than the verdict
	progress.show(w, names)
	return d, nil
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
