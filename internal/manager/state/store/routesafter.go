package store

import (
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// RoutesAfter returns what the gateway would do after some writes, by the names of services. writes has the new specs
// by name, and nil for a service that is removed.
func RoutesAfter(v View, writes map[string]*swarm.ServiceSpec) map[string]*route.Service {
	all := map[string]*cluster.Service{}
	for _, s := range v.Services() {
		all[s.Spec.Name] = s
	}

	for name, spec := range writes {
		next := &cluster.Service{ID: "new " + name, Spec: spec}
		next.CreatedAt = time.Unix(1<<40, 0) // younger than all others
		if old := all[name]; old != nil {
			next.ID, next.CreatedAt = old.ID, old.CreatedAt
		}

		all[name] = next
		if spec == nil {
			delete(all, name)
		}
	}

	v.routes.mu.Lock()
	known := v.routes.configs
	v.routes.mu.Unlock()

	byID, _ := v.compile(slices.Collect(maps.Values(all)), known)
	byName := map[string]*route.Service{}
	for name, s := range all {
		if routes := byID[s.ID]; routes != nil {
			byName[name] = routes
		}
	}

	return byName
}
