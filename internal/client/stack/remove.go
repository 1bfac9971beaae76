package stack

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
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
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
)

func removeCommand(docker command.Cli) *cobra.Command {
	var detach, volumes, yes bool
	cmd := &cobra.Command{
		Use: "rm [OPTIONS] STACK [STACK...]", Aliases: []string{"remove", "down"}, Short: "Remove one or more stacks",
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, name := range args {
				if err := checkName(name); err != nil {
					return err
				}
			}
			noteFollowed(cmd.Context(), docker, args)
			if volumes {
				return removeWithVolumes(cmd.Context(), docker, args, detach, yes)
			}
			var errs []error
			for _, name := range args {
				errs = append(errs, removeStack(cmd.Context(), callerOf(docker), name, detach))
			}
			return errors.Join(errs...)
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", true, "Do not wait for stack removal")
	cmd.Flags().BoolVarP(&volumes, "volumes", "v", false, "Also remove the volumes of the stack on all nodes, after listing them and asking")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")
	return cmd
}

// noteFollowed names the stacks that a commit would bring back.
func noteFollowed(ctx context.Context, docker command.Cli, stacks []string) {
	all, _ := gitStatuses(ctx, docker.Client()) // the removal reports what is wrong with the managers
	for _, name := range stacks {
		if st := findStatus(all, name); st.Follow != nil {
			fmt.Fprintf(docker.Err(), "Stack %s follows git, and its next commit deploys it again. To stop that: skep stack unfollow %[1]s\n", name)
		} else if st.Preview != nil {
			fmt.Fprintf(docker.Err(), "Stack %s is a preview, and its next commit deploys it again. To stop that, delete its branch.\n", name)
		}
	}
}

// removeStack removes all objects of a stack: services first, because they use the others.
func removeStack(ctx context.Context, user caller, name string, detach bool) error {
	api := user.api
	have, err := revision.Read(ctx, api, name)
	if err != nil {
		return err
	}
	if have.Empty() {
		fmt.Fprintln(user.notes, "Nothing found in stack:", name)
		return nil
	}
	if err := checkRemoval(ctx, api, have); err != nil {
		return err
	}
	var failed bool
	for _, s := range removal(have) {
		if !slices.ContainsFunc(have.Contents, func(c revision.Content) bool { return c.ID == s.ID }) {
			fmt.Fprintln(user.out, "Removing", s.Kind, s.Name)
		}
		if err := removeObject(ctx, api, s); err != nil {
			failed = true
			fmt.Fprintln(user.notes, err)
		}
	}
	if failed {
		return errors.New("failed to remove some resources from stack: " + name)
	}
	if detach {
		return nil
	}
	return awaitStopped(ctx, api, have)
}

// checkRemoval returns an error if the client may not remove one of the services, so that the others and the history stay too.
func checkRemoval(ctx context.Context, api client.APIClient, have *revision.State) error {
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
