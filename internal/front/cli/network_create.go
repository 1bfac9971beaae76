package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/sanitize"
)

// showsNetworkWarnings makes `network create` print the daemon's warning, which docker's command drops.
func showsNetworkWarnings(docker *command.DockerCli, create *cobra.Command) {
	run := create.RunE
	create.RunE = func(cmd *cobra.Command, args []string) error {
		if err := command.WithAPIClient(networkWarner{docker.Client(), docker.Err()})(docker); err != nil {
			return err
		}
		return run(cmd, args)
	}
}

type networkWarner struct {
	client.APIClient
	out io.Writer
}

// NetworkCreate implements client.APIClient.
func (w networkWarner) NetworkCreate(ctx context.Context, name string, opts client.NetworkCreateOptions) (client.NetworkCreateResult, error) {
	r, err := w.APIClient.NetworkCreate(ctx, name, opts)
	for _, warning := range r.Warning {
		fmt.Fprintln(w.out, "WARNING:", sanitize.Line(warning))
	}
	return r, err
}
