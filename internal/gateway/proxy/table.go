package proxy

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/route"
)

// table finds the router for a request. It does not change. In its lists the highest priority comes first, and
// among equals the oldest service.
type table struct {
	services []*service
	names    []string // of services
	byHost   map[string][]ranked
	anyHost  []ranked // routers that match hosts which they do not name
	// traefik has the routers from Traefik's labels, by their service.
	traefik map[*service][]ranked
}

// ranked is a router and its position among all routers.
type ranked struct {
	*router
	rank int
}

// newTable returns the table for services that are sorted by age, and the issuers of certificates by host name.
func newTable(services []*service) (*table, map[string]string) {
	t := &table{services: services, byHost: make(map[string][]ranked, len(services)), traefik: map[*service][]ranked{}}
	var routers []*router
	for _, s := range services {
		t.names, routers = append(t.names, s.spec.Name), append(routers, s.routers...)
	}
	slices.SortStableFunc(routers, func(a, b *router) int { return cmp.Compare(b.Priority, a.Priority) })
	issuers := make(map[string]string, len(services))
	for rank, r := range routers {
		if r.anyHost {
			t.anyHost = append(t.anyHost, ranked{r, rank})
		} else {
			for _, host := range r.hosts {
				t.byHost[host] = append(t.byHost[host], ranked{r, rank})
			}
		}
		if r.Claim.Host == "" {
			t.traefik[r.service] = append(t.traefik[r.service], ranked{r, rank})
		}
		for _, host := range r.Domains {
			if r.Issuer != "" && issuers[host] == "" {
				issuers[host] = r.Issuer
			}
		}
	}
	return t, issuers
}

// find returns the router for a request on the port for HTTP or HTTPS, or nil.
func (t *table) find(req *route.Request, https bool) *router {
	best := first(t.byHost[req.Hostname], req, https)
	if other := first(t.anyHost, req, https); other.router != nil && (best.router == nil || other.rank < best.rank) {
		best = other
	}
	// A claim excludes other services only. The routers of its own service may protect some of its paths.
	if best.router != nil && best.Claim.Host != "" {
		return cmp.Or(first(t.traefik[best.service], req, https).router, best.router)
	}
	return best.router
}

func first(routers []ranked, req *route.Request, https bool) ranked {
	for _, r := range routers {
		if (https && r.HTTPS || !https && r.HTTP) && r.Rule.Match(req) {
			return r
		}
	}
	return ranked{}
}
