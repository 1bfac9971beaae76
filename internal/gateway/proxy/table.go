package proxy

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/specs/route"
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
	pools   map[route.Target]*pool
}

// ranked is a router and its position among all routers.
type ranked struct {
	*router
	rank int
}

// newTable returns the table for services that are sorted by age, and the issuers of certificates by host name.
func newTable(services []*service) (*table, map[string]string) {
	t := &table{services: services, byHost: make(map[string][]ranked, len(services)), traefik: map[*service][]ranked{}}
	t.pools = map[route.Target]*pool{}
	for _, s := range services {
		for upstream, p := range s.pools {
			t.pools[route.Target{Service: s.id, Upstream: upstream}] = p
		}
	}
	var routers []*router
	issuers := make(map[string]string, len(services))
	for _, s := range services {
		s.link(t.pools)
		maps.Copy(issuers, s.compiled.Certificates)
		t.names, routers = append(t.names, s.spec.Name), append(routers, s.routers...)
	}
	slices.SortStableFunc(routers, func(a, b *router) int { return cmp.Compare(b.Priority, a.Priority) })
	for rank, r := range routers {
		switch {
		case r.OnlyClaimed: // find reaches it only through t.traefik
		case r.anyHost:
			t.anyHost = append(t.anyHost, ranked{r, rank})
		default:
			for _, host := range r.hosts {
				t.byHost[host] = append(t.byHost[host], ranked{r, rank})
			}
		}
		if r.Claim.Host == "" { // a router from Traefik's labels
			t.traefik[r.service] = append(t.traefik[r.service], ranked{r, rank})
		}
	}
	return t, issuers
}

// favouring returns a table for one host name, in which a service comes before older ones with the same priority. So a
// service can be checked before it takes a site over.
func (t *table) favouring(serviceID, host string) *table {
	position := func(r ranked) int {
		if r.service.id == serviceID {
			return 0
		}
		return 1
	}

	routers := slices.Clone(t.byHost[host])
	slices.SortStableFunc(routers, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(position(a), position(b)))
	})

	out := *t
	out.byHost = map[string][]ranked{host: routers}

	return &out
}

// find returns the router for a request on the port for HTTP or HTTPS, or nil.
func (t *table) find(req *route.Request, https bool) *router {
	best := first(t.byHost[req.Hostname], req, https)
	if other := first(t.anyHost, req, https); other.router != nil && (best.router == nil || other.before(best, https)) {
		best = other
	}
	// A claim (label skep.http.host) excludes other services only. The Traefik routers of its own service come first,
	// because they may protect some of its paths.
	if best.router != nil && best.Claim.Host != "" {
		return cmp.Or(first(t.traefik[best.service], req, https).router, best.router)
	}
	return best.router
}

// before reports whether r gets a request that both routers match.
func (r ranked) before(other ranked, https bool) bool {
	if https && r.Yields != other.Yields {
		return other.Yields
	}
	return r.rank < other.rank
}

// first returns the first of the routers that is served on the port and matches the request, or the zero value. On
// HTTPS, a router that yields is returned only if no other matches.
func first(routers []ranked, req *route.Request, https bool) (yielding ranked) {
	for _, r := range routers {
		switch {
		case https && !r.HTTPS || !https && !r.HTTP || r.Yields && yielding.router != nil || !r.Rule.Match(req):
		case https && r.Yields:
			yielding = r
		default:
			return r
		}
	}
	return yielding
}
