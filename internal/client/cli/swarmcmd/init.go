package swarmcmd

import (
	"context"
	"errors"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// takesUnderlay adds the flag --underlay to docker's `swarm init`.
func takesUnderlay(docker *command.DockerCli, init *cobra.Command) {
	underlay := init.Flags().String("underlay", "", "Encrypted tunnel for all traffic between the hosts of the swarm (\"wireguard\"); cannot be changed later")
	dockerlib.Wrap(init, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if !cmd.Flags().Changed("underlay") {
			return run(cmd, args)
		}
		if force, _ := cmd.Flags().GetBool("force-new-cluster"); force {
			return errors.New("--underlay is for a new swarm: one that is there keeps what it has")
		}
		dockerlib.UseClient(docker, &underlayClient{APIClient: docker.Client(), underlay: *underlay})
		return run(cmd, args)
	})
}

// underlayClient is a client that creates swarms with an underlay.
type underlayClient struct {
	client.APIClient
	underlay string
}

// SwarmInit implements client.APIClient.
func (f *underlayClient) SwarmInit(ctx context.Context, opts client.SwarmInitOptions) (client.SwarmInitResult, error) {
	opts.Spec.Labels = map[string]string{labels.Underlay: f.underlay}
	return f.APIClient.SwarmInit(ctx, opts)
}
