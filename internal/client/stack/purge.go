package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Purge is the plan to remove all of a stack but its backups.
type Purge struct {
	skepapi.PurgePlan
	Stack string
	// Steps has all that goes, apart from Volumes. Those include the volumes of the previews.
	Steps   []skepapi.PlanStep
	Volumes []skepapi.NodeVolume
	// Notes say what stays.
	Notes []string

	api     client.APIClient
	request skepapi.PurgeRequest
}

// PlanPurge plans the purge of a stack. With noBackup, its values are not backed up first.
func (c Client) PlanPurge(ctx context.Context, stack string, noBackup bool) (*Purge, error) {
	p := &Purge{Stack: stack, api: c.API, request: skepapi.PurgeRequest{NoBackup: noBackup}}
	dryRun := skepapi.PurgeRequest{DryRun: true, NoBackup: noBackup}
	if err := rawapi.CallJSON(ctx, c.API, "POST", pathOf(stack, "purge"), dryRun, &p.PurgePlan); err != nil {
		return nil, err
	}

	have, err := revision.Read(ctx, c.API, stack)
	if err != nil {
		return nil, err
	}
	have.Contents = nil // they count as revisions
	p.Steps = append(removal(have), recordSteps(p.StackInventory)...)

	volumes, err := readVolumeRemoval(ctx, c.API, append([]string{stack}, p.Previews...), nil)
	if err != nil {
		return nil, err
	}
	p.Volumes, p.Notes, p.request.KeptVolumes = volumes.removed, volumes.notes, volumes.kept

	p.Notes = append(p.Notes, "Its backups stay.")
	if len(p.Clients) > 0 {
		p.Notes = append(p.Notes, "The access of "+strings.Join(p.Clients, ", ")+" stays, and counts for the next stack of this name.")
	}
	if p.Target != "" {
		p.Notes = append(p.Notes, "Its values are first backed up to "+p.Target+". If that fails, nothing is removed.")
	}
	if p.LosesValues {
		p.Warnings = append(p.Warnings, "no backup of its values and keys is made, so they are lost for good")
	}

	return p, nil
}

// recordSteps returns the parts of a stack's record as steps of its removal.
func recordSteps(in skepapi.StackInventory) (steps []skepapi.PlanStep) {
	add := func(exists bool, kind skepapi.ObjectKind, name string) {
		if exists {
			steps = append(steps, skepapi.PlanStep{Verb: skepapi.Remove, Kind: kind, Name: name})
		}
	}

	for _, name := range in.Previews {
		add(true, "preview", name)
	}
	for _, name := range in.Values {
		add(true, "value", name)
	}
	for _, name := range in.HostNames {
		add(true, "host name", name)
	}
	add(in.Source != "", "source", in.Source)
	add(in.Keys, "keys", "for its repository and its encrypted files")
	add(in.Sealed, "seal", "with all that it allows")
	add(in.Settings, "settings", "and maintenance")
	add(in.Revisions > 0, "history", "of "+english.Count(in.Revisions, "revision")+", with the logs of commits")

	return steps
}

// Run asks the leader for the purge, and waits for its end. The leader goes on if ctx ends first.
func (p *Purge) Run(ctx context.Context) error {
	if err := rawapi.CallJSON(ctx, p.api, "POST", pathOf(p.Stack, "purge"), p.request, &p.PurgePlan); err != nil {
		return err
	}

	return poll.Until(ctx, 500*time.Millisecond, func() (bool, error) {
		var all []skepapi.RemovedStack
		if err := rawapi.GetJSON(ctx, p.api, "/skep/removals", &all); err != nil {
			return false, fmt.Errorf("the leader goes on with the purge of %s, but its state is not known: %w", p.Stack, err)
		}

		at := slices.IndexFunc(all, func(s skepapi.RemovedStack) bool { return s.Name == p.Stack })
		switch {
		case at < 0:
			return true, nil
		case all[at].Err == "":
			return !all[at].Purging, nil
		case all[at].Purging:
			return false, fmt.Errorf("the purge of %s has not ended, and the leader tries again each minute: %s", p.Stack, all[at].Err)
		}
		return false, fmt.Errorf("nothing of %s was removed, because %s", p.Stack, all[at].Err)
	})
}

// Outcome says what has become of the stack after Run.
func (p *Purge) Outcome() string {
	if p.Backup == "" || len(p.Values) == 0 && !p.Keys {
		return "Stack " + p.Stack + " is purged."
	}

	return fmt.Sprintf("Stack %s is purged. To get its values back from backup %.12s: skep stack restore-values %[1]s", p.Stack, p.Backup)
}

func (p *Purge) print(out io.Writer) error {
	fmt.Fprintf(out, "Purging stack %s removes:\n", p.Stack)
	for _, s := range p.Steps {
		fmt.Fprintln(out, sanitize.Line(fmt.Sprintf("- %s %s", s.Kind, s.Name)))
	}

	if len(p.Volumes) > 0 {
		fmt.Fprintln(out, "- these volumes with their data:")
		if err := listVolumes(out, p.Volumes); err != nil {
			return err
		}
	}

	for _, note := range p.Notes {
		fmt.Fprintln(out, sanitize.Line(note))
	}
	return nil
}

// purgeStacks lists what the purge of stacks removes, and carries it out if the user agrees.
func (f removeFlags) purgeStacks(ctx context.Context, docker command.Cli, stacks []string) error {
	var plans []*Purge
	for _, name := range stacks {
		p, err := Client{API: docker.Client()}.PlanPurge(ctx, name, f.noBackup)
		if err != nil {
			return err
		}
		if err := p.print(docker.Out()); err != nil {
			return err
		}

		printWarnings(docker.Err(), p.Warnings)
		plans = append(plans, p)
	}

	lacksTarget := slices.IndexFunc(plans, func(p *Purge) bool { return p.LosesValues && !f.noBackup })
	switch {
	case f.dryRun:
		return nil
	case lacksTarget >= 0:
		return fmt.Errorf("nothing was removed, because no backup target can take the values of %s: "+
			"add one with 'skep backup target add', or give them up with --no-backup", plans[lacksTarget].Stack)
	case f.yes:
	case !docker.In().IsTerminal():
		return errors.New("nothing was removed: without a terminal, --purge needs --yes")
	default:
		if err := Ask(ctx, docker, "Remove all of this for good?"); err != nil {
			return err
		}
	}

	var failures []error
	for _, p := range plans {
		err := p.Run(ctx)
		if err == nil {
			fmt.Fprintln(docker.Out(), p.Outcome())
		}
		failures = append(failures, err)
	}

	return errors.Join(failures...)
}
