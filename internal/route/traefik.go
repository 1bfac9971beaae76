package route

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/labels"
)

// parseTraefik converts the labels traefik.….
func (p *parser) parseTraefik(all map[string]string) {
	top, whole := p.traefikLabels(all)
	top.effect = "all labels traefik.… are ignored"
	top.boolean("traefik.enable", true)
	enabled, set := traefikEnabled(all)
	if !enabled {
		return
	}
	top.effect = ignored
	// The gateway reaches the tasks directly, whichever networks they are in. Many stack files choose one of
	// several Traefiks by constraint-label.
	for _, key := range []string{"docker.network", "swarm.network", "docker.lbswarm", "swarm.lbswarm", "constraint-label"} {
		top.take(traefikPrefix + key)
	}
	top.ignore("the gateway routes HTTP only (publish the port instead)", "traefik.tcp.", "traefik.udp.")

	p.Middlewares = map[string][]Middleware{}
	for name, s := range top.split(middlewarePrefix, usersRefuse) {
		if p.Middlewares[name] = parseMiddleware(s); !whole { // the label that protects may be the missing one
			p.Middlewares[name] = []Middleware{&Invalid{}}
		}
	}
	upstreams := map[string]*Upstream{}
	for name, s := range top.split(servicePrefix, usersRefuse) {
		upstreams[name] = p.parseUpstream(name, s)
	}
	count := 0
	for name, s := range top.split(routerPrefix, routerRefuses) {
		if count++; count > maxRouters {
			p.problem(s.first, fmt.Sprintf("the service has more than %d routers", maxRouters), allRefuse)
			break
		}
		p.parseRouter(name, s, upstreams)
	}
	if set && wantsDefaultRouter(all) {
		p.parseRouter(hostName(p.service), &section{p: p, first: "traefik.enable", effect: routerRefuses}, upstreams)
	}
	top.close()
}

// traefikLabels returns the labels traefik.… that are within the limits, and whether that is all of them.
func (p *parser) traefikLabels(all map[string]string) (top *section, whole bool) {
	top, whole = &section{p: p, labels: map[string]label{}}, true
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, value := strings.ToLower(name), strings.TrimSpace(all[name])
		switch other, twice := top.labels[key]; {
		case !hasPrefixFold(name, traefikPrefix): // as Labels selects them
		case len(top.labels) == maxLabels:
			p.problem(name, fmt.Sprintf("the service has more than %d labels traefik.…", maxLabels), allRefuse)
			return top, false
		case len(value) > maxValue:
			p.problem(name, fmt.Sprintf("the value has more than %d bytes", maxValue), allRefuse)
			whole = false
		case twice && other.value != value:
			p.problem(name, "it contradicts "+other.name, allRefuse)
			whole = false
		default:
			top.labels[key] = label{name, value}
		}
	}
	return top, whole
}

// parseUpstream converts a service of Traefik's. It returns nil if requests cannot be sent to it.
func (p *parser) parseUpstream(name string, s *section) *Upstream {
	const lb = "loadbalancer."
	u := p.defaultUpstream()
	u.Port = uint16(s.number(lb+"server.port", int64(u.Port), 1, math.MaxUint16))
	u.Scheme = s.word(lb+"server.scheme", u.Scheme, labels.SchemeHTTP, labels.SchemeHTTPS, labels.SchemeH2C)
	if l, has := s.take(lb + "server.url"); has {
		s.fail(l.name, "the gateway sends requests to tasks only")
	}
	failed := s.failed

	s.effect = ignored
	u.RewriteHost = !s.boolean(lb+"passhostheader", true)
	for _, sticky := range s.split(lb+"sticky", ignored) {
		u.Sticky = parseCookie(name, sticky)
	}
	u.Health = HealthCheck{
		Path: s.path(lb + "healthcheck.path"), Host: s.text(lb+"healthcheck.hostname", ""),
		Interval: s.duration(lb+"healthcheck.interval", 30*time.Second), Timeout: s.duration(lb+"healthcheck.timeout", 5*time.Second),
	}
	s.take(lb + "responseforwarding.flushinterval") // responses are never held back
	s.close()
	if failed {
		return nil
	}
	return u
}

func parseCookie(service string, s *section) Cookie {
	defer s.close()
	on := s.boolean("", true) && s.boolean("cookie", true)
	c := Cookie{
		Name:     cmp.Or(read(s, "cookie.name", "", token), stickyName(service)),
		Path:     cmp.Or(s.path("cookie.path"), "/"),
		Domain:   s.text("cookie.domain", ""),
		SameSite: s.word("cookie.samesite", "", "none", "lax", "strict"),
		Secure:   s.boolean("cookie.secure", false),
		HTTPOnly: s.boolean("cookie.httponly", false),
		MaxAge:   int(s.number("cookie.maxage", 0, math.MinInt32, math.MaxInt32)),
	}
	if !on {
		return Cookie{}
	}
	return c
}

func (p *parser) parseRouter(name string, s *section, upstreams map[string]*Upstream) {
	r := Router{Name: name, Middlewares: s.names("middlewares", routerRefuses)}
	rule, has := s.take("rule")
	if !has {
		rule = label{s.first, "Host(`" + hostName(p.service) + "`)"}
	}
	var err error
	switch r.Rule, err = p.regexps.parseRule(rule.value); {
	case err == nil:
	case r.Rule != nil && namesHosts(r.Rule):
		s.fail(rule.name, err.Error())
	case len(r.Middlewares) > 0: // another router would get the requests, without these middlewares
		r.Rule = nil
		p.problem(rule.name, err.Error(), allRefuse)
	default:
		r.Rule = nil
		p.problem(rule.name, err.Error(), notServed)
	}
	s.word("rulesyntax", "", "v2", "v3", "default") // the two are told apart by their form
	r.Priority = cmp.Or(s.number("priority", 0, math.MinInt64, claimPriority-1), int64(len(rule.value)))
	served := p.chooseUpstream(&r, s, upstreams)
	p.parsePorts(&r, s)
	s.ignore(unsupported, "observability.")
	s.close()
	r.Refuse = r.Refuse || s.failed
	if served && r.Rule != nil && (r.HTTP || r.HTTPS) {
		p.Routers = append(p.Routers, r)
	} else if r.Rule != nil {
		hosts, _ := r.Rule.Hosts()
		p.Unserved = append(p.Unserved, hosts...)
	}
}

// namesHosts reports whether a rule is limited to hosts that it names, so that refusing all that it could match
// does not affect other hosts.
func namesHosts(r *Rule) bool {
	_, only := r.Hosts()
	return only
}

// chooseUpstream sets the Upstream of a router, and reports whether the router is served.
func (p *parser) chooseUpstream(r *Router, s *section, upstreams map[string]*Upstream) bool {
	l, named := s.take("service")
	name := localName(l.value)
	if !named && len(upstreams) == 1 {
		name = slices.Collect(maps.Keys(upstreams))[0]
	}
	switch u, defined := upstreams[name]; {
	case defined:
		r.Upstream, r.Refuse = u, u == nil
	case name == "noop@internal":
	case strings.HasSuffix(name, "@internal"):
		p.problem(l.name, fmt.Sprintf("%q is a part of Traefik", l.value), notServed)
		return false
	case len(upstreams) == 0 && (!named || hostName(name) == hostName(p.service)):
		r.Upstream = p.defaultUpstream()
	case named:
		s.fail(l.name, fmt.Sprintf("the labels of this service do not define %q", l.value))
	default:
		s.fail(s.first, "the labels define several services, and the router names none")
	}
	return true
}

// parsePorts reads the entry points and the TLS options of a router.
func (p *parser) parsePorts(r *Router, s *section) {
	l, _ := s.take("entrypoints")
	entries := splitList(strings.ToLower(l.value))
	for _, entry := range entries {
		switch entry {
		case "web", "http":
			r.HTTP = true
		case "websecure", "https":
			r.HTTPS = true
		default:
			p.problem(l.name, fmt.Sprintf("the entry point %q is none of web, http, websecure and https", entry), notServed+" there")
		}
	}
	if r.HTTPS {
		r.Issuer = labels.TLSACME // Traefik's entry point usually has the resolver
	}
	if len(entries) == 0 {
		r.HTTP, r.HTTPS = true, true
	}
	if r.Rule != nil {
		r.Domains, _ = r.Rule.Hosts()
	}
	for _, tls := range s.split("tls", routerRefuses) {
		parseTLS(r, tls)
		s.failed = s.failed || tls.failed
	}
	if r.HTTP && r.Issuer != "" && !r.HTTPS {
		p.problem(l.name, "port 80 has no TLS", notServed)
		r.HTTP = false
	}
	switch own := p.options.HTTPTLS; {
	case own == labels.TLSOff || !r.HTTPS:
		r.Issuer = ""
	case own != "":
		r.Issuer = own
	}
}

func parseTLS(r *Router, s *section) {
	defer s.close() // other options may ask for client certificates
	if l := s.labels["options"]; localName(l.value) == "default" {
		s.take("options")
	}
	if s.labels[""].value == "" {
		s.take("")
	}
	on, resolver := s.boolean("", true), s.text("certresolver", "")
	for key, l := range s.labels {
		if !strings.HasPrefix(key, "domains[") || !strings.HasSuffix(key, "].main") && !strings.HasSuffix(key, "].sans") {
			continue
		}
		for _, name := range s.list(key) {
			if name = strings.ToLower(name); labels.ValidHost(name) {
				r.Domains = append(r.Domains, name)
			} else {
				r.Unordered = append(r.Unordered, strings.TrimSuffix(name, "."))
				s.p.problem(l.name, fmt.Sprintf("no certificate can be ordered for %q", name), "each host of the rule gets its own")
			}
		}
	}
	slices.Sort(r.Unordered)
	slices.Sort(r.Domains)
	r.Domains = slices.Compact(r.Domains)
	if !on {
		return
	}
	r.HTTP, r.Issuer = r.HTTP && !r.HTTPS, labels.TLSLocal
	if resolver != "" {
		r.Issuer = labels.TLSACME
	}
}
