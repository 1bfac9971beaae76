package route

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Source is a service for Compile.
type Source struct {
	ID     string
	Config *Config
	// Port is the port of the tasks if the labels name none.
	Port uint16
	// Gateway marks the gateway's own service, whose labels define what all services share.
	Gateway bool
	// Unreachable means that the gateway cannot send requests to the tasks.
	Unreachable bool
}

// Service is what the gateway does for a service. It does not change after Compile.
type Service struct {
	Routes []Route
	// Limits run before the middlewares of each route.
	Limits []Middleware
	// Upstreams are those of this service that any route or middleware uses.
	Upstreams []Upstream
	// Certificates has the issuer of each name, labels.TLSACME or labels.TLSLocal. All services agree on a name.
	Certificates map[string]string

	// Local are the host names for which one of its routers asks the local CA. They get a certificate from it also if
	// another router prefers ACME, which is served until that one is issued.
	Local []string
	// Problems say what is not served as the labels ask.
	Problems []string

	firstHost string // see URLs
}

// Route is a Router on the ports of the gateway.
type Route struct {
	Name     string
	Rule     *Rule `json:"-"`
	Priority int64
	Claim    labels.HostPath `json:",omitzero"`
	// HTTP and HTTPS are the ports on which it is served. ToHTTPS redirects HTTP to HTTPS.
	HTTP, HTTPS, ToHTTPS bool
	// Yields means that on HTTPS the routes without it come first.
	Yields bool `json:",omitempty"`
	// OnlyClaimed limits the route to requests that a Claim of its service gets.
	OnlyClaimed bool         `json:",omitempty"`
	Middlewares []Middleware `json:"-"`
	// RawPath keeps the path as it was sent for the tasks.
	RawPath bool `json:",omitempty"`
	// Targets share the requests. If there are none, the route only runs its middlewares.
	Targets []Target `json:",omitempty"`
	// Refuse means that the requests get status 503.
	Refuse bool `json:",omitempty"`
}

// MayAnswerAll reports whether the route may answer all requests itself. Traefik needs a port even for a router that only
// redirects, so people make one up.
func (r *Route) MayAnswerAll() bool {
	return r.Refuse || slices.ContainsFunc(r.Middlewares, func(m Middleware) bool {
		_, regex := m.(*RedirectRegex)
		_, scheme := m.(*RedirectScheme)
		return regex || scheme && !r.HTTPS
	})
}

// Target is an upstream of a service. Its port is set.
type Target struct {
	Service  string // id
	Upstream Upstream
}

// linker is a middleware that refers to another service.
type linker interface {
	// link returns a copy with the reference resolved. The error says what to write instead.
	link(c *compilation) (Middleware, error)
}

// compilation is the state of Compile.
type compilation struct {
	settings Settings
	units    []*unit // oldest first
	gateway  *Config
	catalog  Catalog
	definers map[string][]*unit // of Traefik's services that are served, by name
	issuers  map[string]issuer  // by host name
}

// unit is a service in a compilation.
type unit struct {
	Source
	out    *Service
	hidden bool // its labels traefik.… are not served
}

// Compile returns the routes of services, by their ids. sources are sorted by age, the oldest first.
func Compile(settings Settings, sources []Source) map[string]*Service {
	c := &compilation{settings: settings, gateway: &Config{}, catalog: Catalog{}, definers: map[string][]*unit{}, issuers: map[string]issuer{}}
	for _, s := range sources {
		c.add(s)
	}
	for _, u := range c.units {
		for _, r := range u.Config.Routers {
			c.compileRouter(u, r)
		}
	}
	all := make(map[string]*Service, len(c.units))
	for _, u := range c.units {
		for name := range u.out.Certificates {
			u.out.Certificates[name] = c.issuers[name].name
		}
		slices.Sort(u.out.Problems)
		u.out.Problems = slices.Compact(u.out.Problems)
		all[u.ID] = u.out
	}
	return all
}

// add adds a unit for a service, notes the problems of its labels, and makes its middlewares and upstreams known to
// the other services.
func (c *compilation) add(s Source) {
	if s.Gateway {
		s.Config = s.Config.asGateway()
		c.gateway = s.Config
	}
	u := &unit{Source: s, out: &Service{firstHost: s.Config.firstHost()}}
	c.units = append(c.units, u)
	config := s.Config
	hiddenReason := c.settings.whyHidden(config)
	hasTraefikRouters := slices.ContainsFunc(config.Routers, func(r Router) bool { return r.Claim.Host == "" })
	if u.hidden = hiddenReason != ""; u.hidden && hasTraefikRouters {
		u.problem("its routers are not served, because %s", hiddenReason)
	}
	// If all routers of the service are hidden, the problem above is the only one that matters.
	if !u.hidden || !hasTraefikRouters || len(config.options.HTTPHost) > 0 {
		for _, p := range config.Problems {
			u.problem("%s", p)
		}
	}
	if s.Unreachable && !s.Gateway && Wanted(config.labels) {
		u.problem("the gateway does not reach tasks in the network host or none")
	}
	u.out.Limits = append(u.out.Limits, config.Limits...)
	if !u.hidden || config.Sharing.Shared {
		c.catalog.Add(config)
	}
	for name := range config.Upstreams {
		if !u.hidden && !s.Unreachable && Wanted(config.labels) {
			c.definers[name] = append(c.definers[name], u)
		}
	}
}

func (u *unit) problem(format string, args ...any) {
	u.out.Problems = append(u.out.Problems, fmt.Sprintf(format, args...))
}

// compileRouter adds the routes of a router: none, one, or one for each port if these have different middlewares.
func (c *compilation) compileRouter(u *unit, r Router) {
	route := Route{Name: r.Name, Rule: r.Rule, Priority: r.Priority, Claim: r.Claim, Refuse: r.Refuse, RawPath: u.Config.options.HTTPRawPath}
	// A hidden Traefik router stays only to protect the host names that its service claims with skep.http.host.
	if route.OnlyClaimed = u.hidden && r.Claim.Host == ""; route.OnlyClaimed && len(u.Config.options.HTTPHost) == 0 {
		return
	}
	routerMiddlewares, ok := c.resolve(u, u.Config, r.Middlewares)
	if r.redirect != nil {
		routerMiddlewares = append(routerMiddlewares, r.redirect)
	}
	if !c.choosePorts(u, r, routerMiddlewares, &route) {
		return
	}
	if name := r.TLSOptions; name != "" && name != "default" && !slices.Contains(c.settings.TLSOptions, name) {
		u.problem("router %s answers with status 503, because its TLS options %s may ask for client certificates: "+
			"if they do not, remove the label or run `skep gateway update --ignore-tls-options %[2]s`", r.Name, name)
		ok = false
	}
	if route.HTTPS && !route.OnlyClaimed {
		c.askForCertificates(u, r, route)
	}
	var found bool
	route.Targets, found = c.targets(u, r)
	route.Refuse = route.Refuse || !ok || !found
	add := func(route Route, port Port) {
		portMiddlewares, ok := c.resolve(u, c.gateway, port.Middlewares)
		route.Middlewares, route.Refuse = slices.Concat(portMiddlewares, routerMiddlewares), route.Refuse || !ok
		u.out.Routes = append(u.out.Routes, route)
	}
	plain, secure := c.settings.Plain, c.settings.Secure
	switch {
	case !route.HTTPS:
		add(route, plain)
	// One route is enough if HTTP is not served or only redirects, or if both ports have the same middlewares.
	case !route.HTTP || route.ToHTTPS || slices.Equal(plain.Middlewares, secure.Middlewares):
		add(route, secure)
	default:
		httpRoute := route
		route.HTTP, httpRoute.HTTPS = false, false
		add(route, secure)
		add(httpRoute, plain)
	}
}

// resolve returns the middlewares with the given names. If it reports false, the reason is among u's problems.
func (c *compilation) resolve(u *unit, user *Config, names []string) ([]Middleware, bool) {
	all, err := c.catalog.Resolve(user, names)
	if e, failed := errors.AsType[*Unresolved](err); failed {
		if e.Definer != u.Config { // otherwise u.Config.Problems has the reason already
			u.problem("routers that use the middleware %s answer with status 503 %s", e.Name, c.explain(e))
		}
		return nil, false
	}
	for i, m := range all {
		if l, is := m.(linker); is {
			if all[i], err = l.link(c); err != nil {
				u.problem("routers answer with status 503: %v", err)
				return nil, false
			}
		}
	}
	return all, true
}

// explain says why a middleware is not found, and what to do.
func (c *compilation) explain(e *Unresolved) string {
	hiddenDefiner := slices.IndexFunc(c.units, func(u *unit) bool {
		_, defines := u.Config.Middlewares[e.Name]
		return defines && u.hidden
	})
	switch {
	case e.TooLong:
		return "because a chain contains itself or is too long"
	case e.Definer != nil:
		return "because the gateway does not understand its definition"
	case strings.HasSuffix(e.Name, "@file"):
		return "until an admin gives Traefik's file with its definition to the gateway (skep gateway update --middlewares FILE)"
	case strings.Contains(e.Name, "@"):
		return "because the gateway has only the middlewares of labels and files"
	case c.catalog.Sharable(e.Name):
		return fmt.Sprintf("until their own stack defines it or an admin shares it (skep service update --label-add %s=%s SERVICE)",
			labels.Middlewares, labels.MiddlewaresShared)
	case len(c.catalog[e.Name]) > 0:
		return "until a service defines it (private definitions of other stacks do not count)"
	case hiddenDefiner >= 0:
		return "until the service that defines it is served (traefik.enable=true)"
	}
	return fmt.Sprintf("until a service defines it (one of Traefik's own service goes to the gateway: skep service update --label-add %s%s.…=… skep-gateway)",
		middlewarePrefix, e.Name)
}
