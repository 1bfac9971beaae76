package networkcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// renumberWait limits the wait for the tasks of a renumbered network.
const renumberWait = 5 * time.Minute

type renumberOptions struct {
	subnet              netip.Prefix
	dryRun, yes, detach bool
}

// renumberCommand returns `skep network renumber`.
func renumberCommand(docker command.Cli) *cobra.Command {
	var o renumberOptions
	var subnet string
	cmd := &cobra.Command{
		Use: "renumber [OPTIONS] NETWORK", Short: "Give the ingress network another subnet", Args: dockercli.ExactArgs(1),
		Long: `Give the ingress network another subnet, because it overlaps a network of the hosts or is too
small. Services keep their ports and host names. All their tasks in that network restart at
once, and do not answer until they are ready again.

The managers finish the change if the command is interrupted. The exit code is 2 if a service
is not ready after five minutes.`,
		Annotations: map[string]string{"swarm": "manager"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.subnet.UnmarshalText([]byte(subnet)); err != nil {
				return fmt.Errorf("--subnet: %q is not a subnet such as 10.236.0.0/20", subnet)
			}
			return renumber(cmd.Context(), docker, args[0], o)
		},
	}
	cmd.Flags().StringVar(&subnet, "subnet", "", "New IPv4 subnet (default: a free one of the address pool)")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "Show the new subnet and the services that would restart")
	cmd.Flags().BoolVarP(&o.yes, "yes", "y", false, "Do not ask for confirmation")
	cmd.Flags().BoolVarP(&o.detach, "detach", "d", false, "Exit immediately instead of waiting for the services")
	return cmd
}

func renumber(ctx context.Context, docker command.Cli, name string, o renumberOptions) error {
	found, err := docker.Client().NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	if err != nil {
		return err
	}
	if !found.Network.Ingress {
		return fmt.Errorf("only the ingress network can be renumbered: remove %s and create it again", name)
	}
	const path = "/skep/ingress/renumber"
	var plan skepapi.Renumbering
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", path, skepapi.RenumberRequest{Subnet: o.subnet, DryRun: true}, &plan); err != nil {
		return err
	}
	if plan.To == plan.From {
		fmt.Fprintf(docker.Out(), "Subnet: %s needs no change. To move it anyway, name another with --subnet.\n", plan.From)
	} else {
		fmt.Fprintf(docker.Out(), "Subnet: %s will become %s\n", plan.From, plan.To)
		if len(plan.Services) > 0 {
			fmt.Fprintln(docker.Out(), "All tasks of these services will restart at once:", sanitize.Text(strings.Join(plan.Services, ", ")))
		}
	}
	if plan.To != plan.From && !o.dryRun {
		if !o.yes && docker.In().IsTerminal() {
			if err := stack.Confirm(ctx, docker); err != nil {
				return err
			}
		}
		if err := rawapi.CallJSON(ctx, docker.Client(), "POST", path, skepapi.RenumberRequest{Subnet: o.subnet}, nil); err != nil {
			return err
		}
	}
	if o.dryRun || o.detach {
		return nil
	}
	return awaitIngress(ctx, docker, plan)
}

// awaitIngress waits until all services serve in the new subnet. It outlasts errors, such as a change of the leader.
func awaitIngress(ctx context.Context, docker command.Cli, plan skepapi.Renumbering) error {
	deadline, shown := time.After(renumberWait), map[string]bool{}
	for {
		var status skepapi.Renumbering
		err := rawapi.GetJSON(ctx, docker.Client(), "/skep/ingress", &status)
		switch {
		case err != nil:
		case len(status.Pending) > 0:
			names := slices.Sorted(maps.Keys(status.Pending))
			for i, name := range names {
				if reason := status.Pending[name]; reason != "" {
					names[i] += " (" + reason + ")"
				}
			}
			err = errors.New(strings.Join(names, ", "))
		case !status.From.IsValid() || status.From == plan.From && plan.To != plan.From:
			err = errors.New("the new subnet")
		default:
			fmt.Fprintf(docker.Out(), "All services are ready in %s.\n", status.From)
			return nil
		}
		text := sanitize.Text(err.Error())
		if !shown[text] && ctx.Err() == nil {
			shown[text] = true
			fmt.Fprintln(docker.Out(), "Waiting:", text)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-deadline:
			return dockercli.StatusError{StatusCode: exitcode.NotWorking,
				Status: "not ready: " + text + "; 'skep service ps SERVICE' shows the tasks"}
		case <-time.After(500 * time.Millisecond):
		}
	}
}
