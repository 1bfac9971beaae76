package stack

import (
	"context"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// outcome says how a deployment has ended that the managers do not judge, because they are older than 1.2.
type outcome string

const (
	unfinished outcome = labels.OutcomeUnfinished // it runs, or was interrupted
	notServed  outcome = labels.OutcomeFailed
	applied    outcome = "applied" // all steps were carried out, but nobody has waited for the services
	served     outcome = "served"
)

// outcomeOf returns the outcome of a deployment that has ended with err, which may be nil.
func outcomeOf(err error, detached bool) outcome {
	switch {
	case deploy.Failed(err):
		return notServed
	case err != nil:
		return unfinished
	case detached:
		return applied
	}
	return served
}

// awaitUnjudged waits for a deployment without a verdict of the managers, and returns the state of the stack. They give
// none before 1.2, or after another deployment has begun, which may be one of other services.
func awaitUnjudged(ctx context.Context, w *deploy.Watcher, a *deploy.Applier, plan *deploy.Plan, was *deploy.State, show *progress) (state string, err error) {
	if err := w.AwaitServing(ctx, plan.ServiceNames(), plan.Changes() || plan.Resumed, show.show); err != nil {
		return "", err
	}
	if err := checkSuperseded(ctx, w.API, plan, was); err != nil || show.quiet {
		return "", err
	}
	return a.CheckSites(ctx, plan), nil
}

// readDeploys adds the managers' verdicts to the revisions. Without them, the labels still say which ones served.
func readDeploys(ctx context.Context, s *deploy.State, api client.APIClient, stack string) {
	deploys, _ := deploysOf(ctx, api, stack)
	for i, r := range s.Revisions {
		s.Revisions[i].Deploy = deploys[r.ID]
	}
}

// recordOutcome updates the mark of the plan's revision. An interrupted deployment leaves it as it is.
func recordOutcome(ctx context.Context, api client.APIClient, plan *deploy.Plan, o outcome) error {
	if plan.RevisionName == "" || o == unfinished {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	r, err := api.ConfigInspect(ctx, plan.RevisionName, client.ConfigInspectOptions{})
	if errdefs.IsNotFound(err) { // too large to be stored, or the stack was removed
		return nil
	} else if err != nil {
		return err
	}
	spec := r.Config.Spec
	switch was := outcome(spec.Labels[labels.StackOutcome]); {
	case was == "" && o != notServed || was == o || was == notServed && o == applied:
		// The label is right already, or the revision has failed and this deploy has not waited to see it serve.
		return nil
	case o == notServed:
		spec.Labels[labels.StackOutcome] = string(o)
	default:
		delete(spec.Labels, labels.StackOutcome)
	}
	spec.Data = nil // only the labels of a config can change
	_, err = api.ConfigUpdate(ctx, r.Config.ID, client.ConfigUpdateOptions{Version: r.Config.Version, Spec: spec})
	return err
}
