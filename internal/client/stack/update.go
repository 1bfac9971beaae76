package stack

import (
	"context"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// UpdateService changes the spec of a service.
func UpdateService(ctx context.Context, api client.APIClient, name string, change func(*swarm.ServiceSpec)) error {
	s, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	spec := s.Service.Spec
	if spec.Labels == nil {
		spec.Labels = map[string]string{}
	}
	change(&spec)
	_, err = api.ServiceUpdate(ctx, s.Service.ID, client.ServiceUpdateOptions{Version: s.Service.Version, Spec: spec})
	return err
}
