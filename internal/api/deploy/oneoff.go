package deploy

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// CommandOf returns the id of the service whose hook or one-off command a job runs, or "".
func CommandOf(job swarm.Service) string { return job.Spec.Labels[labels.HookOf] }

// readOneOffs returns the specs of the one-off commands of services. A deploy must leave them their networks, secrets
// and configs.
func readOneOffs(ctx context.Context, api client.APIClient, services []swarm.Service) (specs []swarm.ServiceSpec, err error) {
	jobs, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: make(client.Filters).Add("label", labels.OneOff)})
	for _, job := range jobs.Items {
		if slices.ContainsFunc(services, func(s swarm.Service) bool { return s.ID == CommandOf(job) }) {
			specs = append(specs, job.Spec)
		}
	}
	return specs, err
}
