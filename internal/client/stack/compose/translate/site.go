package translate

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

func hostsOf(s *compose.Service) []string { return route.Parse(s.Spec.Name, s.Spec.Labels).Hosts() }

// targetPorts returns the TCP ports of a service's tasks that the files publish.
func targetPorts(s *compose.Service) (ports []uint32) {
	for _, p := range cmp.Or(s.Spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		if cmp.Or(p.Protocol, network.TCP) == network.TCP {
			ports = append(ports, p.TargetPort)
		}
	}
	return ports
}

// isLocal reports whether a service publishes a port only at loopback addresses.
func isLocal(s *compose.Service, p swarm.PortConfig) bool {
	publishing, _ := cluster.PublishingOf(s.Spec.Labels) // the managers refuse a bad label
	at := publishing.Where(p)
	return len(at) > 0 && !slices.ContainsFunc(at, func(a netip.Addr) bool { return !a.IsLoopback() })
}

// publicPorts returns the TCP target ports of a service that the files publish for other computers.
func publicPorts(s *compose.Service) (ports []uint32) {
	for _, p := range cmp.Or(s.Spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		if slices.Contains(targetPorts(s), p.TargetPort) && !isLocal(s, p) {
			ports = append(ports, p.TargetPort)
		}
	}
	return ports
}

// applySiteExtension makes the service in x-skep.site the stack's site. Without a host name in the values or its labels, it
// gets the swarm's default.
func (t *translator) applySiteExtension() {
	at := slices.IndexFunc(t.stack.Services, func(s compose.Service) bool { return s.Name == t.stack.Site })
	site := &t.Stored.Site
	if at < 0 || len(hostsOf(&t.stack.Services[at])) > 0 {
		return
	}
	site.Service = cmp.Or(site.Service, t.stack.Site)
	if site.HostName = cmp.Or(site.HostName, t.Stored.DefaultHost); site.HostName == "" {
		t.warn("service %s gets no URL, since %s", site.Service, cmp.Or(t.Stored.NoDefaultHost,
			"the managers offer none. Run: skep stack set "+t.stack.Name+" --host-name NAME"))
	}
}

// addSite gives one service the stack's host name, unless the files have that name. The gateway replaces its published port.
func (t *translator) addSite() error {
	site := t.Stored.Site
	if site.HostName == "" || site.Service == "" && site.Port == 0 &&
		slices.ContainsFunc(t.stack.Services, func(s compose.Service) bool { return slices.Contains(hostsOf(&s), site.HostName) }) {
		return nil
	}
	s, err := t.siteService()
	if err != nil {
		return err
	}
	port := t.sitePort(s)
	if s.Spec.Labels[labels.HTTPPort] = strconv.Itoa(int(port)); !slices.Contains(hostsOf(s), site.HostName) {
		s.Spec.Labels[labels.HTTPHost] = site.HostName
		delete(s.Spec.Labels, labels.HTTPMainHost) // it was one of the replaced names
		t.chooseIssuer(s)
	}
	t.explain(s, "host name of the stack: %s, to its port %d", site.HostName, port)
	if own := s.Spec.Labels; slices.Contains(targetPorts(s), port) {
		if sources := own[labels.PublishSources]; sources != "" { // the gateway must admit no more clients than the port did
			own[labels.HTTPSources] = cmp.Or(own[labels.HTTPSources], sources)
		}
		unpublish(s, func(p swarm.PortConfig) bool { return p.TargetPort == port && p.Protocol != network.UDP })
		t.explain(s, "port %d: served by the gateway, and not published", port)
	}
	return nil
}

// sitePort returns the port of a service's tasks to which the stack's host name leads.
func (t *translator) sitePort(s *compose.Service) uint32 {
	site := t.Stored.Site
	fromLabel, _ := strconv.ParseUint(s.Spec.Labels[labels.HTTPPort], 10, 16)
	exposed, _ := strconv.ParseUint(strings.TrimSuffix(cmp.Or(s.Expose...), "/tcp"), 10, 16)
	port := cmp.Or(uint32(site.Port), uint32(fromLabel), compose.WebPort(targetPorts(s)), cmp.Or(targetPorts(s)...), uint32(exposed))
	if port == 0 {
		port = 80
		t.warn("service %s: its file names no port, so %s leads to port 80. The field expose can name another", s.Name, site.HostName)
	}
	for _, p := range cmp.Or(s.Spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		if site.Port != 0 && p.PublishedPort == port && !slices.Contains(targetPorts(s), port) { // the user named the left side of 8080:80
			port = p.TargetPort
		}
	}
	return port
}

// chooseIssuer gives a host name that the files do not have a certificate of the local CA, if the gateway orders none, or
// if it is the swarm's private address.
func (t *translator) chooseIssuer(s *compose.Service) {
	host := s.Spec.Labels[labels.HTTPHost]
	addr := labels.HostAddr(host)
	private := addr.IsValid() && host == t.Stored.DefaultHost && !cluster.IsPublicAddr(addr)
	if (t.Stored.LocalCA || private) && host != "" && s.Spec.Labels[labels.HTTPTLS] == "" {
		s.Spec.Labels[labels.HTTPTLS] = labels.TLSLocal
	}
}

// unpublish removes published ports of a service, with what its labels say about them.
func unpublish(s *compose.Service, drop func(swarm.PortConfig) bool) {
	e, own := s.Spec.EndpointSpec, s.Spec.Labels
	addresses := slices.DeleteFunc(strings.Split(own[labels.PublishAddress], ","), func(entry string) bool {
		at, err := netip.ParseAddrPort(strings.TrimSuffix(strings.TrimSpace(entry), "/tcp"))
		return err == nil && slices.ContainsFunc(e.Ports, func(p swarm.PortConfig) bool { return drop(p) && p.PublishedPort == uint32(at.Port()) })
	})
	own[labels.PublishAddress], e.Ports = strings.Join(addresses, ","), slices.DeleteFunc(e.Ports, drop)
	maps.DeleteFunc(own, func(label, value string) bool {
		return strings.HasPrefix(label, "skep.publish.") && (value == "" || len(e.Ports) == 0)
	})
}

// othersAreSites reports whether another service than s publishes a port that is usual for HTTP.
func (t *translator) othersAreSites(s *compose.Service) bool {
	return slices.ContainsFunc(t.stack.Services, func(other compose.Service) bool {
		return other.Name != s.Name && compose.WebPort(publicPorts(&other)) != 0
	})
}

// siteService returns the service for the stack's host name. It does not choose between equals, since one may be private.
func (t *translator) siteService() (*compose.Service, error) {
	site := t.Stored.Site
	signs := []func(*compose.Service) bool{
		func(s *compose.Service) bool { return s.Spec.Labels[labels.HTTPHost] != "" },
		func(s *compose.Service) bool { // it has the name now
			return t.running(s) != nil && slices.Contains(labels.Parse(t.running(s).Labels).HTTPHost, labels.HostPath{Host: site.HostName})
		},
		func(s *compose.Service) bool { return slices.Contains(targetPorts(s), uint32(site.Port)) },
		func(s *compose.Service) bool { return len(targetPorts(s)) > 0 },
		func(s *compose.Service) bool { return len(publicPorts(s)) > 0 },
		func(s *compose.Service) bool {
			return s.Build != nil && compose.WebPort(publicPorts(s)) != 0 && !t.othersAreSites(s)
		},
		func(*compose.Service) bool { return true },
	}
	if site.Service != "" {
		signs = append(signs[:0], func(s *compose.Service) bool { return s.Name == site.Service || s.Spec.Name == site.Service })
	}
	for _, has := range signs {
		var found []*compose.Service
		for i := range t.stack.Services {
			if has(&t.stack.Services[i]) {
				found = append(found, &t.stack.Services[i])
			}
		}
		if len(found) == 1 {
			return found[0], nil
		}
	}
	var names []string
	for _, s := range t.stack.Services {
		names = append(names, s.Name)
	}
	stack := t.stack.Name
	if t.Stored.Preview != nil {
		stack = t.Stored.Preview.Of
	}
	reason := "the files do not say which service is"
	if site.Service != "" {
		reason = "the files lack the service " + site.Service + ", which is"
	}
	reason += " behind the host name " + site.HostName
	err := errs.Invalidf("%s. Name one of %s in the application's settings in the dashboard, or with: "+
		"skep stack set %s --http-service SERVICE[:PORT]", reason, strings.Join(names, ", "), stack)
	return nil, compose.WithObstacle(err, cluster.Obstacle{Text: reason, Needs: cluster.NeedsSite})
}
