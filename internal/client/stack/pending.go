package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// readValues returns the values of a stack or of its previews, without the content of secrets.
func readValues(ctx context.Context, api client.APIClient, stack string, previews bool) (in skepapi.DeployInput, err error) {
	path := pathOf(stack, "values")
	if previews {
		path += "?previews=1"
	}

	err = rawapi.GetJSON(ctx, api, path, &in)
	return in, err
}

// pendingNames returns the names of the values that are pending for one of some reasons.
func pendingNames(all []skepapi.PendingValue, reasons ...skepapi.PendingReason) (names []string) {
	for _, p := range all {
		if slices.Contains(reasons, p.Reason) {
			names = append(names, cmp.Or(p.Name, string(p.Kind)))
		}
	}

	return names
}

// nextDeploy says how a stack gets the values that need its files.
func nextDeploy(stack string, in skepapi.DeployInput) string {
	if in.Follows || in.Preview != nil {
		return "its next commit, or 'skep stack redeploy --current " + stack + "'"
	}

	return "its next deploy"
}

// printPending says which values do not run yet, and what applies them.
func printPending(out io.Writer, stack string, in skepapi.DeployInput) {
	if names := pendingNames(in.Pending, skepapi.NotApplied, skepapi.Undone); len(names) > 0 {
		fmt.Fprintf(out, "Pending until the next deploy, or 'skep stack set %s --apply': %s\n", stack, strings.Join(names, ", "))
	}
	if names := pendingNames(in.Pending, skepapi.NeedsDeploy); len(names) > 0 {
		fmt.Fprintf(out, "Pending until %s, since the files or a build need them: %s\n", nextDeploy(stack, in), strings.Join(names, ", "))
	}
}

// planValues plans the revision that gives a stack its stored values, with a change that is not stored yet.
func planValues(ctx context.Context, api client.APIClient, stack string, change skepapi.ValuesChange) (*Deployment, error) {
	d, err := newDeployment(ctx, api, stack, skepapi.Submission{Cause: cluster.ByValues, Values: change})
	if err != nil {
		return nil, err
	}

	d.Notes, d.Exists = d.Warnings, true
	return d, d.refusal()
}

// ApplyValues plans the revision that gives a stack its stored values and c.Values, as far as that needs no deploy.
func (c Client) ApplyValues(ctx context.Context, stack string) (*Deployment, error) {
	return planValues(ctx, c.API, stack, c.Values)
}

// applyValues gives a stack its pending values, and waits as run says. It returns the services that it has written.
func (f *runFlags) applyValues(ctx context.Context, docker command.Cli, stack string) (written []string, err error) {
	f.decideByHand(docker, false /* strict */, false /* remedy */)
	defer f.flush(docker.Err())

	err = f.carryOut(ctx, docker, func(ctx context.Context) (*Deployment, error) {
		d, err := planValues(ctx, docker.Client(), stack, skepapi.ValuesChange{})
		if err != nil {
			return nil, err
		}

		written = nil
		for _, s := range d.Steps {
			if s.WritesService() && slices.ContainsFunc(s.Changes, skepapi.FieldChange.ReplacesTasks) {
				written = append(written, s.Name)
			}
		}

		return d, f.review(ctx, d.Risks)
	})

	return written, err
}

// applyAll is `stack set --apply`. It fails if a value is left that needs a deploy.
func applyAll(ctx context.Context, docker command.Cli, stack string, in skepapi.DeployInput, yes bool) error {
	run := runFlags{yes: yes, timeout: readiness.DefaultTimeout}
	if _, err := run.applyValues(ctx, docker, stack); err != nil {
		return err
	}

	if names := pendingNames(in.Pending, skepapi.NeedsDeploy); len(names) > 0 {
		return notWorking(fmt.Sprintf("the files or a build need these values, so the stack gets them with %s: %s",
			nextDeploy(stack, in), strings.Join(names, ", ")))
	}

	return nil
}

// stateOfValue returns the column STATE of a value in the list.
func stateOfValue(in skepapi.DeployInput, kind skepapi.ValueKind, name string) string {
	at := slices.IndexFunc(in.Pending, func(p skepapi.PendingValue) bool { return p.Kind == kind && p.Name == name })
	switch {
	case at >= 0:
		return in.Pending[at].Reason.Describe()
	case in.Deployed:
		return "live"
	}

	return "pending"
}
