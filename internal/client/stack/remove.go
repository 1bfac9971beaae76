package stack

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const removeLong = `Remove one or more stacks

Their volumes, values, keys and settings stay for the next deploy. Their host
names are free meanwhile, and following git is paused.

With --purge, the leader backs up the values, and then removes everything but
the backups, also the previews.`

type removeFlags struct {
	detach, volumes, purge, noBackup, dryRun, yes bool
	keptVolumes                                   []string // see cluster.StackPurge
}

func removeCommand(docker command.Cli) *cobra.Command {
	var f removeFlags
	cmd := &cobra.Command{
		Use: "rm [OPTIONS] STACK [STACK...]", Aliases: []string{"remove", "down"}, Short: "Remove one or more stacks", Long: removeLong,
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd.Context(), docker, args) },
	}

	flags := cmd.Flags()
	flags.BoolVarP(&f.detach, "detach", "d", true, "Do not wait for stack removal")
	flags.BoolVarP(&f.volumes, "volumes", "v", false, "Also remove the volumes of the stack on all nodes, after listing them and asking")
	flags.BoolVar(&f.purge, "purge", false, "Remove everything of the stack but its backups, after listing it and asking")
	flags.BoolVar(&f.noBackup, "no-backup", false, "With --purge, do not back up the values first")
	flags.BoolVar(&f.dryRun, "dry-run", false, "With --purge, only list what would be removed")
	flags.BoolVarP(&f.yes, "yes", "y", false, "Do not ask for confirmation")

	return cmd
}

func (f removeFlags) run(ctx context.Context, docker command.Cli, stacks []string) error {
	for _, name := range stacks {
		if err := checkName(name); err != nil {
			return err
		}
	}

	switch {
	case f.purge:
		return f.purgeStacks(ctx, docker, stacks)
	case f.noBackup, f.dryRun:
		return errors.New("--no-backup and --dry-run need --purge")
	case f.volumes:
		return f.removeWithVolumes(ctx, docker, stacks)
	}

	var errs []error
	for _, name := range stacks {
		errs = append(errs, f.removeStack(ctx, callerOf(docker), name))
	}
	return errors.Join(errs...)
}

// announceRemoval tells the leader of a removal, and returns what stays. Errors are ignored: Docker has no such
// route, and the leader also notices by itself that the services are gone.
func announceRemoval(ctx context.Context, api client.APIClient, stack string, r skepapi.RemovalRequest) (stays skepapi.StackInventory) {
	_ = rawapi.CallJSON(ctx, api, "POST", pathOf(stack, "remove"), r, &stays)
	return stays
}

// RemovalNotes returns sentences that say what stays of a removed stack, how it comes back, and how it is purged.
func RemovalNotes(stack string, stays skepapi.StackInventory) (notes []string) {
	if stays.PreviewOf != "" {
		return []string{"Stack " + stack + " is a preview, and its next commit deploys it again. To stop that, delete its branch."}
	}

	var kept []string
	add := func(exists bool, what string) {
		if exists {
			kept = append(kept, what)
		}
	}
	add(stays.Volumes > 0, "the data in "+english.Count(stays.Volumes, "volume"))
	add(len(stays.Values) > 0, english.Count(len(stays.Values), "value"))
	add(stays.Keys, "its keys")
	add(stays.Sealed, "its seal")
	add(stays.Settings || len(stays.HostNames) > 0, "its settings")
	add(len(stays.Previews) > 0, english.Count(len(stays.Previews), "preview"))
	if len(kept) == 0 {
		return nil
	}

	notes = append(notes, fmt.Sprintf("Stack %s keeps %s.", stack, strings.Join(kept, ", ")))
	if len(stays.HostNames) > 0 {
		notes = append(notes, "Its host names become free. Its next deploy takes back those that still are.")
	}
	if stays.Source != "" {
		notes = append(notes, "Following git is paused. To bring the stack back: skep stack resume "+stack)
	} else {
		notes = append(notes, "To bring it back, deploy it again.")
	}

	return append(notes, "To remove the rest too: skep stack rm --purge "+stack)
}

func printWarnings(out io.Writer, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(out, "Warning:", sanitize.Line(text))
	}
}

// removeStack removes all objects of a stack, and says what stays.
func (f removeFlags) removeStack(ctx context.Context, user caller, name string) error {
	have, err := revision.Read(ctx, user.api, name)
	if err != nil {
		return err
	}
	if err := checkRemoval(ctx, user.api, have); err != nil {
		return err
	}

	stays := announceRemoval(ctx, user.api, name, skepapi.RemovalRequest{Volumes: f.volumes})
	printWarnings(user.notes, stays.Warnings)
	if stays.Revisions > 0 { // a deploy may have added objects until it was stopped
		if have, err = revision.Read(ctx, user.api, name); err != nil {
			return err
		}
	}

	if !have.Empty() {
		if err := removeObjects(ctx, user, name, have); err != nil {
			return err
		}
		announceRemoval(ctx, user.api, name, skepapi.RemovalRequest{})
	} else if !f.volumes || stays.Volumes == 0 {
		fmt.Fprintln(user.notes, "Nothing found in stack:", name)
	}

	if f.volumes {
		stays.Volumes = 0
	}
	for _, note := range RemovalNotes(name, stays) {
		fmt.Fprintln(user.notes, note)
	}

	if f.detach {
		return nil
	}
	return awaitStopped(ctx, user.api, have)
}

// removeObjects removes the objects of a stack: services first, because they use the others.
func removeObjects(ctx context.Context, user caller, name string, have *revision.State) error {
	var failed bool
	for _, s := range removal(have) {
		if !slices.ContainsFunc(have.Contents, func(c revision.Content) bool { return c.ID == s.ID }) {
			fmt.Fprintln(user.out, "Removing", s.Kind, s.Name)
		}
		if err := removeObject(ctx, user.api, s); err != nil {
			failed = true
			fmt.Fprintln(user.notes, err)
		}
	}

	if failed {
		return errors.New("failed to remove some resources from stack: " + name)
	}
	return nil
}

// checkRemoval returns an error if the client may not remove one of the services, so that the others and the history stay too.
func checkRemoval(ctx context.Context, api client.APIClient, have *revision.State) error {
	if len(have.Services) == 0 {
		return nil
	}

	var p skepapi.Proposal
	for _, s := range have.Services {
		p.Removed = append(p.Removed, s.ID)
	}
	body, err := json.Marshal(p)
	if err != nil {
		return err
	}
	answer, err := rawapi.Do(ctx, api, "POST", "/swarm/check", nil, bytes.NewReader(body))
	if err == nil {
		return answer.Close()
	}
	if errdefs.IsPermissionDenied(err) {
		return err
	}
	return nil // Docker has no such route, and the removal reports other errors itself
}

func removal(have *revision.State) (steps []skepapi.PlanStep) {
	slices.SortFunc(have.Services, func(a, b swarm.Service) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	slices.SortFunc(have.Networks, func(a, b network.Summary) int { return cmp.Compare(a.Name, b.Name) })
	for _, s := range have.Services {
		steps = append(steps, skepapi.PlanStep{Verb: skepapi.Remove, Kind: skepapi.KindService, Name: s.Spec.Name, ID: s.ID})
	}
	for _, p := range have.Secrets {
		steps = append(steps, skepapi.PlanStep{Verb: skepapi.Remove, Kind: skepapi.KindSecret, Name: p.Name, ID: p.ID})
	}
	for _, p := range have.Configs {
		steps = append(steps, skepapi.PlanStep{Verb: skepapi.Remove, Kind: skepapi.KindConfig, Name: p.Name, ID: p.ID})
	}
	for _, c := range have.Contents {
		name := cluster.RevisionName(c.Stack.Name, c.Number)
		steps = append(steps, skepapi.PlanStep{Verb: skepapi.Remove, Kind: skepapi.KindConfig, Name: name, ID: c.ID})
	}
	for _, n := range have.Networks {
		steps = append(steps, skepapi.PlanStep{Verb: skepapi.Remove, Kind: skepapi.KindNetwork, Name: n.Name, ID: n.ID})
	}
	return steps
}

// awaitStopped waits until the containers of removed services have stopped.
func awaitStopped(ctx context.Context, api client.APIClient, was *revision.State) error {
	if len(was.Services) == 0 {
		return nil
	}
	return poll.Until(ctx, 250*time.Millisecond, func() (bool, error) {
		all, err := api.TaskList(ctx, client.TaskListOptions{})
		if err != nil {
			return false, err
		}
		return !slices.ContainsFunc(all.Items, func(t swarm.Task) bool {
			return !readiness.Ended(t) && slices.ContainsFunc(was.Services, func(s swarm.Service) bool { return s.ID == t.ServiceID })
		}), nil
	})
}
