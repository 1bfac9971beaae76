package route

import (
	"cmp"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Protection is a set of the ways in which the gateway keeps strangers from the tasks of a site.
type Protection uint8

// The ways.
const (
	ByLogin   Protection = 1 << iota // a login, a password or a forward auth
	ByAddress                        // an allow list or a matcher ClientIP, unless it admits all addresses

	everyProtection = ByLogin | ByAddress
)

// Opening is a part of a site that loses protection.
type Opening struct {
	// Service is the name of the service that had the protection.
	Service string
	// Site is a host name with its path, or the name of a router whose rule has no host name.
	Site string
	Lost Protection
}

// Openings compares the routes of a swarm before and after a change, each by the names of their services. It returns
// where requests reach a task without a kind of protection that they had to pass before, whichever label was the cause.
// A site that is new to a service is compared with the service's former routes.
func Openings(before, after map[string]*Service) (all []Opening) {
	was, will := newRouteIndex(before), newRouteIndex(after)
	seen := map[Opening]bool{}

	for _, origin := range slices.Concat(was.all, will.all) {
		for _, request := range was.samples(origin) {
			next, has := will.protection(request, false)
			if next == nil || has == everyProtection {
				continue
			}

			former, had := was.protection(request, true)
			if former == nil {
				former, had = next, was.usualProtection(next)|was.guarded[next.service][request.Path]
			}

			o := Opening{Service: former.service, Site: request.site(), Lost: had &^ has}
			if o.Lost != 0 && !seen[o] {
				all, seen[o] = append(all, o), true
			}
		}
	}

	return all
}

// Protection returns what protects at least one route of the service.
func (s *Service) Protection() (p Protection) {
	for i := range s.Routes {
		p |= protectionOf(s, &s.Routes[i])
	}

	return p
}

// protectionOf returns the protection that the middlewares and the rule of a route give it.
func protectionOf(s *Service, r *Route) (p Protection) {
	for _, m := range slices.Concat(s.Limits, r.Middlewares) {
		switch m := m.(type) {
		case *Login, *BasicAuth, *ForwardAuth:
			p |= ByLogin
		case *AllowList:
			if !slices.ContainsFunc(m.Sources, admitsStrangers) {
				p |= ByAddress
			}
		}
	}

	if excludesStrangers(r.Rule) {
		p |= ByAddress
	}

	return p
}

// stranger is an address that no list of chosen clients has. It is reserved for future use.
var stranger = netip.MustParseAddr("250.1.2.3")

func admitsStrangers(source netip.Prefix) bool {
	return source.Bits() == 0 || source.Contains(stranger)
}

// excludesStrangers reports whether a rule tests the address of the client, and matches no plain request of a stranger.
func excludesStrangers(r *Rule) bool {
	if !strings.Contains(strings.ToLower(r.text), "clientip") {
		return false
	}

	return !slices.ContainsFunc(r.places(), func(place labels.HostPath) bool { return r.Match(requestFor(place)) })
}

func requestFor(place labels.HostPath) *Request {
	u := &url.URL{Path: cmp.Or(place.Path, "/")}
	plain := &http.Request{Method: http.MethodGet, Host: place.Host, URL: u, Header: http.Header{}}

	return &Request{Request: plain, Hostname: place.Host, Path: u.Path, Peer: stranger, Client: stranger}
}

// indexedRoute is a route with the name of its service.
type indexedRoute struct {
	*Route
	service    string
	protection Protection
	// internal means that its rule keeps strangers out, so that another route may get them.
	internal bool
}

// sample stands for the requests for a host name and path that the rule of origin matches.
type sample struct {
	*Request
	origin *indexedRoute
	place  labels.HostPath
}

func newSample(origin *indexedRoute, place labels.HostPath) sample {
	return sample{Request: requestFor(place), origin: origin, place: place}
}

func (s sample) site() string {
	if s.place.Host == "" {
		return "the router " + s.origin.Name
	}

	return s.place.String()
}

// matches reports whether a route would take the requests of the sample. No request is known that matches a regular
// expression or a header, so an equal rule counts too, and so does the same router if it names no host.
func (s sample) matches(r *indexedRoute) bool {
	sameRule := r.Rule.text != "" && r.Rule.text == s.origin.Rule.text
	sameRouter := s.place.Host == "" && r.service == s.origin.service && r.Name == s.origin.Name

	return sameRule || sameRouter || r.Rule.Match(s.Request)
}

// routeIndex finds routes as the table of the gateway does.
type routeIndex struct {
	all []*indexedRoute
	// byHost has the routes by the host names in their rules, and those for any host under "".
	byHost    map[string][]*indexedRoute
	byService map[string][]*indexedRoute
	// guarded has the guardedPaths of each service.
	guarded map[string]map[string]Protection
}

func newRouteIndex(services map[string]*Service) routeIndex {
	x := routeIndex{byHost: map[string][]*indexedRoute{}, byService: map[string][]*indexedRoute{}}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		s := services[name]
		for i := range s.Routes {
			r := &indexedRoute{Route: &s.Routes[i], service: name}
			r.protection, r.internal = protectionOf(s, r.Route), excludesStrangers(r.Rule)
			x.all = append(x.all, r)
		}
	}

	for _, r := range x.all {
		x.byService[r.service] = append(x.byService[r.service], r)

		hosts, only := r.Rule.Hosts()
		if !only {
			hosts = []string{""}
		}
		for _, host := range hosts {
			x.byHost[host] = append(x.byHost[host], r)
		}
	}

	x.guarded = map[string]map[string]Protection{}
	for name, routes := range x.byService {
		x.guarded[name] = guardedPaths(routes)
	}

	return x
}

// samples returns requests that the rule of a route matches. Besides its own places these are a path below each, which
// tells a prefix from an exact path, and the paths that the service has protected at any host.
func (x routeIndex) samples(origin *indexedRoute) (all []sample) {
	for _, place := range origin.Rule.places() {
		all = append(all, newSample(origin, place))

		paths := slices.Sorted(maps.Keys(x.guarded[origin.service]))
		if place.Path != "" {
			paths = append(paths, path.Join(place.Path, "x"))
		}
		for _, other := range paths {
			s := newSample(origin, labels.HostPath{Host: place.Host, Path: other})
			if place.Host != "" && origin.Rule.Match(s.Request) {
				all = append(all, s)
			}
		}
	}

	return all
}

// maxGuardedPaths bounds the samples for each host name of a service.
const maxGuardedPaths = 20

// guardedPaths returns the paths below the root that have protected routes of their own, as far as a limit allows.
func guardedPaths(routes []*indexedRoute) map[string]Protection {
	found := map[string]Protection{}
	for _, r := range routes {
		for _, place := range r.Rule.places() {
			if r.protection != 0 && strings.Trim(place.Path, "/") != "" && len(found) < maxGuardedPaths {
				found[place.Path] |= r.protection
			}
		}
	}

	return found
}

// protection returns what the requests of a sample must pass on both ports, and a route that serves them. If none does,
// that is nil. refusing counts the routes that answer with status 503 as serving.
func (x routeIndex) protection(s sample, refusing bool) (serving *indexedRoute, p Protection) {
	p = everyProtection

	for _, https := range []bool{false, true} {
		r := x.find(s, https)
		if r == nil || r.redirects(https) {
			continue
		}

		reachesTasks := !r.Refuse && len(r.Targets) > 0
		if reachesTasks || r.Refuse && refusing {
			serving, p = r, p&r.protection
		}
	}

	return serving, p
}

// redirects reports whether the route sends all requests on a port to HTTPS.
func (r *indexedRoute) redirects(https bool) bool {
	return !https && (r.ToHTTPS || slices.ContainsFunc(r.Middlewares, func(m Middleware) bool {
		scheme, is := m.(*RedirectScheme)
		_, isSSL := m.(*SSLRedirect)

		return isSSL || is && scheme.Scheme == "https"
	}))
}

// find returns the route that gets the requests of a sample on a port, or nil.
func (x routeIndex) find(s sample, https bool) *indexedRoute {
	candidates := slices.Concat(x.byHost[s.Hostname], x.byHost[""])
	best := firstRoute(candidates, s, https, func(r *indexedRoute) bool { return !r.OnlyClaimed })
	if best == nil || best.Claim.Host == "" {
		return best
	}

	// The Traefik routers of a service come before its claims.
	ofTraefik := func(r *indexedRoute) bool { return r.service == best.service && r.Claim.Host == "" && !r.internal }

	return cmp.Or(firstRoute(candidates, s, https, ofTraefik), best)
}

// firstRoute returns the route that takes precedence among those that count and match, or nil.
func firstRoute(routes []*indexedRoute, s sample, https bool, counts func(*indexedRoute) bool) (best *indexedRoute) {
	for _, r := range routes {
		onPort := r.HTTP
		if https {
			onPort = r.HTTPS
		}
		if !onPort || !counts(r) || !s.matches(r) {
			continue
		}

		if best == nil || r.precedes(best, https) {
			best = r
		}
	}

	return best
}

// precedes reports whether r gets a stranger's request that other matches too.
func (r *indexedRoute) precedes(other *indexedRoute, https bool) bool {
	switch {
	case r.internal != other.internal:
		return other.internal
	case https && r.Yields != other.Yields:
		return other.Yields
	}

	return r.Priority > other.Priority
}

// usualProtection returns the protection of the router that has the service and the name of r or, if there is none,
// what all routes of that service have in common.
func (x routeIndex) usualProtection(r *indexedRoute) Protection {
	routes := slices.DeleteFunc(slices.Clone(x.byService[r.service]), func(old *indexedRoute) bool {
		return len(old.Targets) == 0 || !old.HTTPS && old.redirects(false)
	})
	if len(routes) == 0 {
		return 0
	}

	if at := slices.IndexFunc(routes, func(old *indexedRoute) bool { return old.Name == r.Name }); at >= 0 {
		return routes[at].protection
	}

	p := everyProtection
	for _, old := range routes {
		p &= old.protection
	}

	return p
}
