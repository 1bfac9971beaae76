package seal

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// CheckEntrances returns an error if a spec of a sealed stack has a host name or port that its seal lacks. Unlike the error
// for a conflict, it does not tell which service has it.
func CheckEntrances(v store.View, spec *swarm.ServiceSpec) error {
	stack := spec.Labels[cluster.LabelStack]
	s := subject{&audit{v: v, seals: InForce(v, stack)}, "service " + spec.Name, stack}
	if s.seals[s.stack] == nil {
		return nil
	}
	s.ports(spec)
	s.routes(spec, nil)
	return Refusal(s.found)
}

// ports checks the published ports of a spec.
func (s subject) ports(spec *swarm.ServiceSpec) {
	if s.sealed() {
		s.privileges(confine.ServicePorts(&swarm.ServiceSpec{}, spec))
	}
	for _, p := range cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		owner := s.ownerOf(func(o *cluster.Seal) bool { return slices.Contains(o.Ports, uint16(p.PublishedPort)) })
		switch {
		case !s.sealed() && owner != "":
			s.violatesSealOf(owner, Entrances, "is outside of the stack, and publishes its port %d", p.PublishedPort)
		case !s.sealed():
		case cluster.HostPort(p):
			s.violates(Entrances, "publishes a port in host mode")
		case p.PublishedPort == 0:
			s.violates(Entrances, "publishes its port %d at a random one", p.TargetPort)
		case owner != s.stack:
			s.violates(Entrances, "publishes the port %d, which the seal must have. Remove it if only the stack's services or the gateway "+
				"need it. Otherwise an admin opens it with: skep stack seal %s --port %[1]d", p.PublishedPort, s.stack)
		}
	}
}

// ownerOf returns the first stack whose seal has something, or "".
func (a *audit) ownerOf(has func(*cluster.Seal) bool) (first string) {
	for stack, seal := range a.seals {
		if (first == "" || stack < first) && has(seal) {
			first = stack
		}
	}
	return first
}

// sharedUpstreams returns the names of Traefik's services that an admin has shared.
func sharedUpstreams(all []*cluster.Service) map[string]bool {
	names := map[string]bool{}
	for _, s := range all {
		if s.Spec.Labels[labels.Middlewares] == labels.MiddlewaresShared || cluster.IsGateway(s.Spec) {
			for name := range route.Parse(s.Spec.Name, s.Spec.Labels).Upstreams {
				names[name] = true
			}
		}
	}
	return names
}

// routes checks the host names, middlewares and routers of a spec.
func (s subject) routes(spec *swarm.ServiceSpec, sharedUpstreams map[string]bool) {
	c := route.Parse(spec.Name, spec.Labels)
	s.checkHostNames(slices.Concat(c.Hosts(), c.Domains(), c.Unserved))
	s.checkMiddlewares(spec.Labels)
	if s.sealed() {
		s.checkRouters(c, sharedUpstreams)
	}
}

// checkHostNames checks that a sealed stack has only the host names of its seal, and that no other service has one of them.
func (s subject) checkHostNames(names []string) {
	for _, name := range names {
		switch owner := s.ownerOf(func(o *cluster.Seal) bool { return o.HasHostName(name) }); {
		case owner == s.stack:
		case !s.sealed():
			s.violatesSealOf(owner, Entrances, "is outside of the stack, and has its host name %s", name)
		case labels.ValidSiteHost(strings.TrimPrefix(name, "*.")): // an admin may paste the command
			s.violates(Entrances, "has the host name %s, which the seal must have. An admin adds it with: skep stack seal %s --host-name '%[1]s'", name, s.stack)
		default:
			s.violates(Entrances, "has the host name %q", name)
		}
	}
}

// checkMiddlewares checks the files, addresses and services that the labels of middlewares name. The gateway keeps private
// middlewares within their stack.
func (s subject) checkMiddlewares(all map[string]string) {
	for _, label := range slices.Sorted(maps.Keys(all)) {
		value := all[label]
		if s.sealed() && route.ReachesHost(label, value) {
			s.violates(Privileges, "has the label %s, which names a file or an address: an admin can share such a middleware", label)
		} else if server := route.AuthService(strings.TrimSpace(value)); route.IsAuthAddress(label) {
			if owner := s.seals.OwnerOf(server); s.sealed() && owner != s.stack {
				s.violates(Border, "must name a service of the stack in the label %s, as %s_NAME", label, s.stack)
			} else {
				s.checkReference(owner, "service", server)
			}
		}
	}
}

// checkRouters checks that the routers of a sealed stack take only requests for its hosts, and send them to the stack.
func (s subject) checkRouters(c *route.Config, sharedUpstreams map[string]bool) {
	for _, r := range c.Routers {
		if _, onlyNamedHosts := r.Rule.Hosts(); !onlyNamedHosts {
			s.violates(Entrances, "has the router %s, whose rule must name its hosts with Host(…)", r.Name)
		}
		if r.Upstream == nil && sharedUpstreams[r.Service] {
			s.violates(Border, "has the router %s, which sends its requests to %s outside of the stack", r.Name, r.Service)
		}
	}
}

// overlaps checks that no two seals have the same host name or port, and that none has a port of the gateway.
func (a *audit) overlaps() {
	if g := a.v.Gateway(); g != nil {
		settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
		for _, p := range settings.Ports() {
			if stack := a.ownerOf(func(o *cluster.Seal) bool { return slices.Contains(o.Ports, uint16(p.PublishedPort)) }); stack != "" {
				subject{a, "the seal of " + stack, stack}.violates(Entrances, "and the gateway both have the port %d: use a host name instead", p.PublishedPort)
			}
		}
	}
	stacks := slices.Sorted(maps.Keys(a.seals))
	for i, stack := range stacks {
		for _, other := range stacks[:i] {
			s, mine, theirs := subject{a, "the seal of " + stack, stack}, a.seals[stack], a.seals[other]
			for _, name := range slices.Concat(mine.HostNames, theirs.HostNames) {
				if mine.HasHostName(name) && theirs.HasHostName(name) {
					s.violates(Entrances, "and that of %s both have the host name %s", other, name)
				}
			}
			for _, p := range mine.Ports {
				if slices.Contains(theirs.Ports, p) {
					s.violates(Entrances, "and that of %s both have the port %d", other, p)
				}
			}
		}
	}
}
