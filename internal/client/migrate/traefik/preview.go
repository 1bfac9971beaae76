package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Preview is what the gateway would do in Traefik's place.
type Preview struct {
	// Rows are sorted by host name.
	Rows []Row
	// Lost says what Traefik serves and the gateway would not, and Opened the opposite.
	Lost, Opened []string
	// Problems are those that `skep gateway status` would show.
	Problems []string
}

// Row is what a router would do for a host name.
type Row struct {
	// Host is the rule if that names no host.
	Host, Service, Router string
	// HTTP and HTTPS are Served, Redirected, Refused or "".
	HTTP, HTTPS string
	// Issuer is that of the certificate, or "".
	Issuer      string
	Middlewares []string
}

// What a Row does on a port.
const (
	Served     = "served"
	Redirected = "redirect"
	Refused    = "503"
)

// stream is a router for TCP or UDP.
type stream struct {
	protocol, name string
	entryPoints    []string
}

func (s stream) String() string {
	return fmt.Sprintf("the %s router %s is not served, because the gateway routes HTTP only", strings.ToUpper(s.protocol), s.name)
}

// Preview compiles the routes of a swarm and compares them with what Traefik serves.
func (s *Setup) Preview(state Swarm) *Preview {
	specs, p := map[string]*swarm.ServiceSpec{}, &Preview{}
	for _, spec := range state.Services {
		specs[spec.Name] = spec
	}
	sources, compiled := state.compile(s.spec.Name)
	for _, source := range sources {
		service, all := compiled[source.ID], state.Labels
		p.addRows(source, service)
		for _, problem := range service.Problems {
			p.Problems = append(p.Problems, fmt.Sprintf("service %s: %s", source.ID, problem))
		}
		if spec := specs[source.ID]; !source.Gateway {
			all = spec.Labels
			if s.noProvider && route.ForTraefik1(all) && len(service.Routes) == 0 {
				p.Lost = append(p.Lost, fmt.Sprintf("service %s: the gateway does not read the labels of Traefik 1", spec.Name))
			}
			if reason := s.hides(spec); reason != "" {
				if slices.ContainsFunc(service.Routes, func(r route.Route) bool { return r.Claim.Host == "" && !r.Refuse && !r.OnlyClaimed }) {
					p.Opened = append(p.Opened, fmt.Sprintf("service %s would be served, although %s", spec.Name, reason))
				}
				continue
			}
		}
		for _, lost := range s.lostRouters(all, source, service) {
			p.Lost = append(p.Lost, fmt.Sprintf("service %s: %s", source.ID, lost))
		}
	}
	for _, st := range s.streams {
		if s.stopsServing(st.protocol, st.entryPoints) {
			p.Lost = append(p.Lost, st.String())
		}
	}
	slices.SortStableFunc(p.Rows, func(a, b Row) int { return strings.Compare(a.Host, b.Host) })
	return p
}

func (p *Preview) addRows(source route.Source, service *route.Service) {
	for _, router := range source.Config.Routers {
		row := Row{Service: source.ID, Router: router.Name, Middlewares: router.Middlewares}
		for _, r := range service.Routes {
			if r.Name != router.Name {
				continue
			}
			result := Served
			if r.Refuse || source.Unreachable {
				result = Refused
			}
			if r.HTTPS {
				row.HTTPS = result
			}
			if r.ToHTTPS || !r.Refuse && slices.ContainsFunc(r.Middlewares, func(m route.Middleware) bool { _, is := m.(*route.RedirectScheme); return is }) {
				result = Redirected
			}
			if r.HTTP {
				row.HTTP = result
			}
		}
		if _, only := router.Rule.Hosts(); !only && row.HTTPS == Served && !source.Gateway {
			p.Problems = append(p.Problems, fmt.Sprintf("service %s: router %s also matches names that are in no Host(…), and their "+
				"handshakes fail unless a certificate covers them (tls.domains, --wildcard or a secret)", source.ID, router.Name))
		}
		for _, host := range hostsOf(router) {
			if row.Host, row.Issuer = host, ""; row.HTTPS != "" {
				row.Issuer = service.Certificates[host]
			}
			p.Rows = append(p.Rows, row)
		}
	}
}

func hostsOf(router route.Router) []string {
	if hosts, _ := router.Rule.Hosts(); len(hosts) > 0 {
		return hosts
	}
	return []string{router.Rule.String()}
}

// hides returns why Traefik does not serve a service, or "".
func (s *Setup) hides(spec *swarm.ServiceSpec) string {
	if !s.visible(spec.Labels) {
		return "Traefik ignores its labels"
	}
	// Traefik reaches a service through a common network, which may be the ingress network. In the host's network,
	// it is assumed to reach all.
	if !s.sharesNetwork(spec) && !s.hostNetwork && !(cluster.IngressPorts(spec) && cluster.IngressPorts(s.spec)) {
		return "Traefik cannot reach it, because they have no network in common"
	}
	return ""
}

func (s *Setup) sharesNetwork(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool {
		return slices.ContainsFunc(s.spec.TaskTemplate.Networks, func(m swarm.NetworkAttachmentConfig) bool { return m.Target == n.Target })
	})
}

// stopsServing reports whether Traefik stops serving one of the named entry points after a takeover. An empty list
// stands for all entry points, but those for UDP are not affected. A Traefik in the host's network stops altogether, so
// its entry points on other ports count too.
func (s *Setup) stopsServing(protocol string, names []string) bool {
	return len(names) == 0 && protocol != "udp" || slices.ContainsFunc(names, func(name string) bool {
		name = strings.ToLower(name)
		return s.plain != nil && name == s.plain.name || s.secure != nil && name == s.secure.name || s.hostNetwork && slices.Contains(s.Remaining, name)
	})
}

// lostRouters returns the routers in the labels of a service that Traefik serves and the gateway would not.
func (s *Setup) lostRouters(all map[string]string, source route.Source, service *route.Service) (lost []string) {
	o := labelOptions(all)
	for _, protocol := range []string{"tcp", "udp"} {
		for name, router := range o.sections("traefik." + protocol + ".routers") {
			if s.stopsServing(protocol, router.list("entrypoints")) {
				lost = append(lost, stream{protocol: protocol, name: name}.String())
			}
		}
	}
	declared := maps.Collect(o.sections("traefik.http.routers"))
	if len(declared) == 0 && s.defaultRule != "" && o.section("traefik.http.services") != nil {
		lost = append(lost, "it has no router, and the gateway lacks Traefik's defaultRule: write a rule")
	}
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		router := declared[name]
		entryPoints, target := router.list("entrypoints"), strings.ToLower(router["service"])
		onlyPlain := s.plain != nil && len(entryPoints) == 1 && strings.EqualFold(entryPoints[0], s.plain.name)
		served := !source.Unreachable && slices.ContainsFunc(service.Routes, func(r route.Route) bool { return r.Name == name }) &&
			!slices.ContainsFunc(service.Routes, func(r route.Route) bool { return r.Name == name && r.Refuse })
		switch {
		case !s.stopsServing("", entryPoints), target != noService && strings.HasSuffix(target, "@internal"), onlyPlain && s.redirected:
			// Nothing is lost: Traefik keeps the router, it leads to Traefik itself, or its requests are redirected first.
		case router["rule"] == "" && s.defaultRule != "":
			lost = append(lost, fmt.Sprintf("the router %s has no rule, and the gateway lacks Traefik's defaultRule: write one", name))
		case !served:
			lost = append(lost, fmt.Sprintf("the router %s would not serve %s", name, cmp.Or(router["rule"], "its requests")))
		}
	}
	return lost
}
