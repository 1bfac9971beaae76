package route

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// parseTraefik converts the labels traefik.….
func (p *parser) parseTraefik(all map[string]string) {
	top, complete := p.traefikLabels(all)
	top.effect = "all labels traefik.… are ignored"
	top.boolean("traefik.enable", true) // only to report an invalid value
	enabled, set := traefikEnabled(all)
	if !enabled {
		return
	}
	top.effect = ignored
	// The gateway reaches the tasks directly, whichever networks they are in. Compile reads constraint-label.
	for _, key := range []string{"docker.network", "swarm.network", "docker.lbswarm", "swarm.lbswarm", "constraint-label"} {
		top.take(traefikPrefix + key)
	}
	for _, protocol := range []string{"traefik.tcp.", "traefik.udp."} {
		top.dismiss("the gateway routes HTTP only", "publish the port of the service instead", protocol)
	}
	p.noteTraefik1(top)

	p.Middlewares = map[string][]Middleware{}
	for name, s := range top.split(middlewarePrefix, usersRefuse) {
		// If traefikLabels has dropped a label, that may be the one that protects, so no middleware is usable.
		if p.Middlewares[name] = parseMiddleware(s); !complete {
			p.Middlewares[name] = []Middleware{&Invalid{}}
		}
	}
	p.Upstreams = map[string]*Upstream{}
	for name, s := range top.split(servicePrefix, usersRefuse) {
		p.Upstreams[name] = p.parseUpstream(name, s)
	}
	count := 0
	for name, s := range top.split(routerPrefix, routerRefuses) {
		if count++; count > maxRouters {
			p.problem(s.first, fmt.Sprintf("the service has more than %d routers", maxRouters), allRefuse)
			break
		}
		p.parseRouter(name, s)
	}
	if set && wantsDefaultRouter(all) {
		p.parseRouter(hostName(p.Name), &section{p: p, first: "traefik.enable", effect: routerRefuses})
	}
	top.close()
}

// traefikLabels returns the labels traefik.… that are within the limits, and whether that is all of them.
func (p *parser) traefikLabels(all map[string]string) (top *section, complete bool) {
	top, complete = &section{p: p, labels: map[string]label{}}, true
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key, value := strings.ToLower(name), strings.TrimSpace(all[name])
		switch other, duplicate := top.labels[key]; {
		case !hasPrefixFold(name, traefikPrefix): // as Labels selects them
		case len(top.labels) == maxLabels:
			p.problem(name, fmt.Sprintf("the service has more than %d labels traefik.…", maxLabels), allRefuse)
			return top, false
		case len(value) > maxValue:
			p.problem(name, fmt.Sprintf("the value has more than %d bytes", maxValue), allRefuse)
			complete = false
		case duplicate && other.value != value:
			p.problem(name, "it contradicts "+other.name, allRefuse)
			complete = false
		default:
			top.labels[key] = label{name, value}
		}
	}
	return top, complete
}

func (p *parser) parseRouter(name string, s *section) {
	r := Router{Name: name, Middlewares: s.names("middlewares"), label: s.first}
	rule, has := s.take("rule")
	if !has {
		rule = label{s.first, "Host(`" + hostName(p.Name) + "`)"}
		if len(r.Middlewares) > 0 {
			p.problem(s.first, fmt.Sprintf("router %s has no rule (is its name mistyped?)", name), "its middlewares apply only to "+rule.value)
		}
	}
	var err error
	switch r.Rule, err = p.regexps.parseRule(rule.value); {
	case err == nil:
	case r.Rule != nil && namesHosts(r.Rule): // the router can refuse the requests that may be meant
		s.fail(rule.name, err.Error())
	case len(r.Middlewares) > 0: // another router would get the requests, without these middlewares
		r.Rule = nil
		p.problem(rule.name, err.Error(), allRefuse)
	default:
		r.Rule = nil
		p.problem(rule.name, err.Error(), notServed)
	}
	s.word("rulesyntax", "", "v2", "v3", "default") // only validated: parseRule tells v2 from v3 by itself
	// As in Traefik, the default priority is the length of the rule.
	r.Priority = cmp.Or(s.number("priority", 0, math.MinInt64, claimPriority-1), int64(len(rule.value)))
	served := p.chooseUpstream(&r, s)
	entries, _ := s.take("entrypoints")
	r.EntryPoints = slices.Compact(slices.Sorted(slices.Values(splitList(strings.ToLower(entries.value)))))
	if r.Rule != nil {
		r.Domains, _ = r.Rule.Hosts()
	}
	for _, tls := range s.split("tls", routerRefuses) {
		parseTLS(&r, tls)
		s.failed = s.failed || tls.failed
	}
	r.Choice = p.options.HTTPTLS
	s.ignore(unsupported, "observability.")
	s.close()
	r.Refuse = r.Refuse || s.failed
	if served && r.Rule != nil {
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

// chooseUpstream sets the Service and the Upstream of a router, and reports whether the router is served.
func (p *parser) chooseUpstream(r *Router, s *section) bool {
	l, named := s.take("service")
	name := localName(l.value)
	if !named && len(p.Upstreams) == 1 {
		name = slices.Collect(maps.Keys(p.Upstreams))[0]
	}
	switch u, defined := p.Upstreams[name]; {
	case defined:
		r.Service, r.Upstream, r.Refuse = name, u, u == nil
	case name == "noop@internal": // Traefik's service for routers that only run their middlewares
	case strings.HasSuffix(name, "@internal"):
		p.problem(l.name, fmt.Sprintf("%q is a part of Traefik", l.value), notServed)
		return false
	// The labels define no service, and the router names none or the swarm service itself.
	case len(p.Upstreams) == 0 && (!named || hostName(name) == hostName(p.Name)):
		r.Upstream = p.defaultUpstream()
	case strings.Contains(name, "@"):
		s.fail(l.name, fmt.Sprintf("the gateway sends requests to tasks only, not to %q (define a service with %sNAME.loadbalancer.server.port)",
			l.value, servicePrefix))
	case named: // another service of the swarm may define it; see compilation.targets
		r.Service, r.label = name, l.name
	default:
		s.fail(s.first, "the labels define several services, and the router names none")
	}
	return true
}

func parseTLS(r *Router, s *section) {
	defer s.close() // unknown options make the router refuse, since they may ask for client certificates
	if l, has := s.take("options"); has {
		r.TLSOptions = strings.TrimSuffix(localName(l.value), "@file")
	}
	if s.labels[""].value == "" { // the label ….tls itself: an empty value means true
		s.take("")
	}
	on, resolver := s.boolean("", true), s.text("certresolver", "")
	for key := range s.labels {
		if !strings.HasPrefix(key, "domains[") || !strings.HasSuffix(key, "].main") && !strings.HasSuffix(key, "].sans") {
			continue
		}
		for _, name := range s.list(key) {
			if name = strings.TrimSuffix(strings.ToLower(name), "."); labels.ValidHost(name) {
				r.Domains = append(r.Domains, name)
			} else {
				r.Unordered = append(r.Unordered, name)
			}
		}
	}
	slices.Sort(r.Unordered)
	slices.Sort(r.Domains)
	r.Domains = slices.Compact(r.Domains)
	switch {
	case on && resolver != "":
		r.Issuer = labels.TLSACME
	case on:
		r.Issuer = labels.TLSLocal
	}
}
