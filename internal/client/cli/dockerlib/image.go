package dockerlib

import (
	"context"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// pinNewImage makes `service update --image` pin the image's digest, as `service create` does. docker/cli 29 decides to
// do so, and then leaves the option out of its request.
func pinNewImage(cmd *cobra.Command, docker *command.DockerCli) {
	skip, err := cmd.Flags().GetBool("no-resolve-image")
	if err != nil || skip || cmd.Name() != "update" || !cmd.Flags().Changed("image") {
		return // another command has no such flag
	}
	UseClient(docker, imagePinner{docker.Client()})
}

// imagePinner is a client that asks for the digest of the image when it updates a service.
type imagePinner struct{ client.APIClient }

// ServiceUpdate implements client.APIClient.
func (p imagePinner) ServiceUpdate(ctx context.Context, id string, opts client.ServiceUpdateOptions) (client.ServiceUpdateResult, error) {
	opts.QueryRegistry = true
	return p.APIClient.ServiceUpdate(ctx, id, opts)
}
