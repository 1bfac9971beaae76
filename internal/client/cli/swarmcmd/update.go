package swarmcmd

import (
	"context"
	"maps"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/nodecmd"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// takesSwarmLabels adds flags to docker's `swarm update` that set labels of the swarm.
func takesSwarmLabels(docker *command.DockerCli, update *cobra.Command) {
	f := update.Flags()
	f.Bool("keep-data", false, "Keep all data of each replica, also in services that 'skep stack' has not deployed; false keeps none")
	f.Bool("auto-recover", false, "Recover the services of a node that has been down for three minutes, without their last writes")
	f.Duration("alert-after", 2*time.Minute, "How long a problem must last before an alert is sent, and be gone before the alert is resolved")
	window := f.String("reboot-window", "", `Weekly hours in which nodes that need it reboot (e.g., "Sun 03:00-05:00 Europe/Berlin"; "" for none)`)
	yes := f.BoolP("yes", "y", false, "Do not ask before setting a reboot window")
	dockerlib.Wrap(update, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		set := map[string]string{}
		for name, label := range map[string]string{
			"keep-data": labels.KeepData, "auto-recover": labels.AutoRecover, "alert-after": labels.AlertAfter, "reboot-window": labels.RebootWindow,
		} {
			if f.Changed(name) {
				set[label] = f.Lookup(name).Value.String()
			}
		}
		if *window != "" {
			if err := labels.Parse(set).Err(labels.RebootWindow); err != nil {
				return err
			}
			if err := nodecmd.ConfirmReboots(cmd.Context(), docker, skepapi.RebootRequest{All: true, Force: true}, *yes); err != nil {
				return err
			}
		}
		if len(set) > 0 {
			dockerlib.UseClient(docker, swarmLabeler{docker.Client(), set})
		}
		return run(cmd, args)
	})
}

// swarmLabeler is a client that sets labels of the swarm.
type swarmLabeler struct {
	client.APIClient
	set map[string]string
}

// SwarmUpdate implements client.APIClient.
func (l swarmLabeler) SwarmUpdate(ctx context.Context, opts client.SwarmUpdateOptions) (client.SwarmUpdateResult, error) {
	opts.Spec.Labels = maps.Collect(maps.All(opts.Spec.Labels))
	maps.Copy(opts.Spec.Labels, l.set)
	return l.APIClient.SwarmUpdate(ctx, opts)
}
