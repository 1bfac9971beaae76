package stack

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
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
	case Failed(err):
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
func (w *watcher) awaitUnjudged(ctx context.Context, a *applier, plan *Plan, was *State, show *progress) (state string, err error) {
	if err := w.awaitServing(ctx, servicesOf(plan), plan.Changes() || plan.resumed, show); err != nil {
		return "", err
	}
	if err := checkSuperseded(ctx, w.api, plan, was); err != nil || show.quiet {
		return "", err
	}
	return a.checkSites(ctx, plan), nil
}

// readDeploys adds the managers' verdicts to the revisions. Without them, the labels still say which ones served.
func (s *State) readDeploys(ctx context.Context, api client.APIClient, stack string) {
	deploys, _ := deploysOf(ctx, api, stack)
	for i, r := range s.Revisions {
		s.Revisions[i].Deploy = deploys[r.ID]
	}
}

// Summary describes the changes of a revision, and says if it is not known to have served.
func (r Revision) Summary() string {
	if mark := cmp.Or(string(r.Deploy.Outcome), r.mark()); mark != "" && r.Deploy.Outcome != cluster.OutcomeServed {
		return strings.TrimSpace("(" + mark + ") " + r.Note)
	}
	return r.Note
}

// Result returns the managers' reason for the outcome of a revision on one line, or "".
func (r Revision) Result() string { return strings.ReplaceAll(r.Deploy.Reason, "\n", "; ") }

// mark returns the outcome in the label of a revision whose deployment has failed or is unfinished, or "".
func (r Revision) mark() string { return labels.Parse(r.labels).StackOutcome }

// createRevision stores a revision as unfinished, which it stays if this client dies.
func (a *applier) createRevision(ctx context.Context, spec swarm.ConfigSpec) error {
	marked := spec
	marked.Labels = maps.Clone(spec.Labels)
	marked.Labels[labels.StackOutcome] = string(unfinished)
	err := a.createConfig(ctx, marked)
	if errdefs.IsInvalidArgument(err) { // managers of skep 1.0 refuse the label, which they do not know
		return a.createConfig(ctx, spec)
	}
	return err
}

// recordOutcome updates the mark of the plan's revision. An interrupted deployment leaves it as it is.
func recordOutcome(ctx context.Context, api client.APIClient, plan *Plan, o outcome) error {
	if plan.revision == "" || o == unfinished {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	r, err := api.ConfigInspect(ctx, plan.revision, client.ConfigInspectOptions{})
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
