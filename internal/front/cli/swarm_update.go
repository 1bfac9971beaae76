package cli

import (
	"context"
	"maps"
	"strconv"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/labels"
)

// takesKeepData adds the flag --keep-data to docker's `swarm update`.
func takesKeepData(docker *command.DockerCli, update *cobra.Command) {
	keep := update.Flags().Bool("keep-data", false, "Keep the data of services whose replicas have volumes of their own, unless they say otherwise")
	run := update.RunE
	update.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("keep-data") {
			if err := command.WithAPIClient(dataKeeper{docker.Client(), *keep})(docker); err != nil {
				return err
			}
		}
		return run(cmd, args)
	}
}

// dataKeeper is a client that sets the label labels.KeepData of the swarm.
type dataKeeper struct {
	client.APIClient
	keep bool
}

// SwarmUpdate implements client.APIClient.
func (k dataKeeper) SwarmUpdate(ctx context.Context, opts client.SwarmUpdateOptions) (client.SwarmUpdateResult, error) {
	all := map[string]string{}
	maps.Copy(all, opts.Spec.Labels)
	all[labels.KeepData], opts.Spec.Labels = strconv.FormatBool(k.keep), all
	return k.APIClient.SwarmUpdate(ctx, opts)
}
