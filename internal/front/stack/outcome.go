package stack

import (
	"context"
	"maps"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// outcome says how the deployment of a revision has ended.
type outcome string

const (
	unfinished outcome = labels.OutcomeUnfinished // it runs, or was interrupted
	notServed  outcome = labels.OutcomeFailed
	applied    outcome = "applied" // all steps were carried out, but nobody has waited for the services
	served     outcome = "served"
)

// outcomeOf returns the outcome of a deployment that has ended with an error.
func outcomeOf(err error) outcome {
	if Failed(err) {
		return notServed
	}
	return unfinished
}

// Summary describes the changes of a revision, and says if its deployment has gone wrong.
func (r Revision) Summary() string {
	if mark := r.mark(); mark != "" {
		return strings.TrimSpace("(" + mark + ") " + r.Note)
	}
	return r.Note
}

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
