package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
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

// Live returns the content of a stack's live revision. It is nil if there is none, or if the client may not read it.
func (c Client) Live(ctx context.Context, stack string) (*revision.Content, error) {
	have, _, err := readState(ctx, c.API, stack, noRevisions)
	if err != nil {
		return nil, err
	}

	return have.Content(have.LiveID), nil
}

// DeferredValues names the parts of c.Values that ApplyValues leaves for a deploy. stored has the values before them.
func (c Client) DeferredValues(ctx context.Context, stack string, stored cluster.StackValues) (names []string, _ error) {
	live, err := c.Live(ctx, stack)
	if err != nil || live == nil {
		return nil, err
	}
	next, err := c.Values.Apply(stored)
	if err != nil {
		return nil, err
	}

	usage := revision.UsageOf(live.Stack)
	for _, name := range slices.Sorted(maps.Keys(c.Values.Variables)) {
		value := next.Variables[name]
		if usage.IsStale(name, value) || !usage.IsFixed(name) && !usage.CanBind(name, value) {
			names = append(names, name)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(c.Values.Secrets)) {
		if c.Values.Secrets[key] == nil && usage.UsesSecret(key) {
			names = append(names, key)
		}
	}

	if next.Site != stored.Site { // a site gets a new name at once, but keeps the former one
		names = append(names, string(skepapi.KindHostName))
	}
	if next.Backup != stored.Backup {
		names = append(names, string(skepapi.KindBackup))
	}

	return names, nil
}

// applyValues gives a stack its pending values, and waits as run says. It returns the services that it has written.
func (f *runFlags) applyValues(ctx context.Context, docker command.Cli, stack string) (written []string, err error) {
	f.decideByHand(docker, false /* strict */, cluster.ByValues)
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

// applyAll is `stack set --apply`. It fails if one of the values that the command has changed needs a deploy. If changed
// is nil, that holds for all.
func (f *runFlags) applyAll(ctx context.Context, docker command.Cli, stack string, in skepapi.DeployInput,
	changed *skepapi.ValuesChange,
) error {
	f.timeout = readiness.DefaultTimeout
	if _, err := f.applyValues(ctx, docker, stack); err != nil {
		return err
	}

	in.Pending = slices.DeleteFunc(in.Pending, func(p skepapi.PendingValue) bool { return p.Reason != skepapi.NeedsDeploy })
	if slices.ContainsFunc(in.Pending, func(p skepapi.PendingValue) bool { return changed == nil || changed.Touches(p) }) {
		return notWorking(fmt.Sprintf("the files or a build need these values, so the stack gets them with %s: %s",
			nextDeploy(stack, in), strings.Join(pendingNames(in.Pending, skepapi.NeedsDeploy), ", ")))
	}
	printPending(docker.Err(), stack, in)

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
