package traefik

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// NameAuthServers writes the full name of a service into each forwardauth address of Labels that has its short name.
// Traefik resolves that in its networks, which the gateway does not have.
func (s *Setup) NameAuthServers(services []*swarm.ServiceSpec) {
	for _, label := range slices.Sorted(maps.Keys(s.Labels)) {
		short := route.AuthService(s.Labels[label])
		if short == "" || !strings.HasSuffix(strings.ToLower(label), ".forwardauth.address") {
			continue
		}
		found := slices.DeleteFunc(slices.Clone(services), func(spec *swarm.ServiceSpec) bool {
			alias := strings.TrimPrefix(spec.Name, spec.Labels["com.docker.stack.namespace"]+"_")
			return !strings.EqualFold(alias, short) && !strings.EqualFold(spec.Name, short) || !s.sharesNetwork(spec)
		})
		if len(found) != 1 || strings.EqualFold(found[0].Name, short) || labels.Parse(found[0].Labels).Middlewares.Private() {
			continue
		}
		address, _ := url.Parse(s.Labels[label]) // AuthService has checked it
		address.Host = strings.TrimSuffix(found[0].Name+":"+address.Port(), ":")
		s.Labels[label] = address.String()
		s.Notes = append(s.Notes, fmt.Sprintf("the forwardauth server %s is the service %s: write that name in later files", short, found[0].Name))
	}
}
