package dockerlib

import (
	"context"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// EditSpecs makes docker's commands pass the specs of services to edit before they write them. If edit returns an
// error, nothing is written.
func EditSpecs(docker *command.DockerCli, edit func(*swarm.ServiceSpec) error) {
	UseClient(docker, specEditor{docker.Client(), edit})
}

type specEditor struct {
	client.APIClient
	edit func(*swarm.ServiceSpec) error
}

// ServiceCreate implements client.APIClient.
func (e specEditor) ServiceCreate(ctx context.Context, opts client.ServiceCreateOptions) (client.ServiceCreateResult, error) {
	if err := e.edit(&opts.Spec); err != nil {
		return client.ServiceCreateResult{}, err
	}
	return e.APIClient.ServiceCreate(ctx, opts)
}

// ServiceUpdate implements client.APIClient.
func (e specEditor) ServiceUpdate(ctx context.Context, id string, opts client.ServiceUpdateOptions) (client.ServiceUpdateResult, error) {
	if err := e.edit(&opts.Spec); err != nil {
		return client.ServiceUpdateResult{}, err
	}
	return e.APIClient.ServiceUpdate(ctx, id, opts)
}
