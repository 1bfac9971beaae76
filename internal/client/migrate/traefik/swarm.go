package traefik

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Swarm is the state for a Preview.
type Swarm struct {
	// Services are sorted by age, the oldest first. Traefik's own is left out of the preview, and so is a gateway.
	Services []*swarm.ServiceSpec
	// Settings and Labels are those that the gateway would have.
	Settings route.Settings
	Labels   map[string]string
	// HostNetwork is the id of the network host, which specs may have instead of its name.
	HostNetwork string
}

// compile returns the sources and the routes of all services except the one named without. The ids are the
// names of the services.
func (state Swarm) compile(without string) ([]route.Source, map[string]*route.Service) {
	var sources []route.Source
	for _, spec := range state.Services {
		state.Settings.Services = append(state.Settings.Services, spec.Name)
		if spec.Name == without || cluster.IsGateway(spec) || cluster.Job(spec) || !route.Meant(spec.Labels) {
			continue
		}
		sources = append(sources, route.Source{
			ID: spec.Name, Config: route.Parse(spec.Name, spec.Labels), Port: cluster.DefaultHTTPPort(spec),
			Unreachable: slices.ContainsFunc(spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool {
				return n.Target == "host" || n.Target == "none" || n.Target == state.HostNetwork
			}),
		})
	}
	sources = append(sources, route.Source{ID: cluster.GatewayService, Config: route.Parse(cluster.GatewayService, state.Labels), Gateway: true})
	return sources, route.Compile(state.Settings, sources)
}

// NewRefusals returns why services would answer with status 503 on routes that are served in the state before.
func (state Swarm) NewRefusals(before Swarm) (reasons []string) {
	_, old := before.compile("")
	sources, compiled := state.compile("")
	for _, source := range sources {
		breaks := func(r route.Route) bool {
			served := func(o route.Route) bool { return o.Name == r.Name && o.HTTPS == r.HTTPS && !o.Refuse }
			return r.Refuse && old[source.ID] != nil && slices.ContainsFunc(old[source.ID].Routes, served)
		}
		if s := compiled[source.ID]; slices.ContainsFunc(s.Routes, breaks) {
			reasons = append(reasons, fmt.Sprintf("service %s: %s", source.ID, s.Refusal()))
		}
	}
	return reasons
}
