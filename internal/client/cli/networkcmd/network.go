// Package networkcmd has what skep adds to docker's `network`: warnings, doctor and renumber.
package networkcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/systemcmd"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Extend adds skep's flags and commands to docker's group.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	showsNetworkWarnings(docker, dockerlib.Child(group, "create"))
	dockerlib.Add(group, systemcmd.NetworkDoctorCommand(docker), renumberCommand(docker))
}

// showsNetworkWarnings makes `network create` print the daemon's warning, which docker's command drops.
func showsNetworkWarnings(docker *command.DockerCli, create *cobra.Command) {
	dockerlib.Wrap(create, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		dockerlib.UseClient(docker, networkWarner{docker.Client(), docker.Err()})
		return run(cmd, args)
	})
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
