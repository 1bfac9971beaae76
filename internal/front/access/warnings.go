package access

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

// ownWarnings returns the warnings of `info` without those about the services of others.
func (r view) ownWarnings(ctx context.Context, all []string) []string {
	if !r.id.Scoped() {
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // info also answers without a leader
	defer cancel()
	return filter(all, func(warning *string) bool {
		// A warning about a service has either its name or, for failed pulls, its id.
		name, _ := health.ServiceOf(*warning)
		id := health.PullsOf(*warning)
		if name == "" && id == "" {
			return !health.NamesOthers(*warning)
		}
		services, _ := r.allServices(ctx) // after an error the client owns none
		return slices.ContainsFunc(services, func(s swarm.Service) bool {
			return (s.Spec.Name == name || s.ID == id) && r.id.Owns(s.Spec.Labels)
		})
	})
}
