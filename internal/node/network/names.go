package network

import (
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/dns"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/overlay"
)

// names answers the resolver's lookups in containers' networks. It implements dns.Names.
type names struct {
	cfg     *Config
	store   *store
	overlay *overlay.Overlay
	borders *borders
}

// Addrs resolves a name as a container uses it: the first network in searchOrder that has the name answers.
// NAME.NETWORK is resolved in one network.
func (n names) Addrs(container, name string) ([]netip.Addr, bool) {
	s := n.store.sandbox(container)
	if s == nil || name == "" {
		return nil, false
	}
	named, short := s.networkIn(name)
	// Try the whole name in all networks, unless it ends in the name of a stack's network (NAME.STACK_NETWORK): an alias
	// in another network must not answer for that.
	if named == nil || !strings.Contains(named.NetworkName, "_") {
		for _, ep := range s.searchOrder(name, n.overlay.InOwnStack) {
			if addrs, ok := n.lookup(ep, name); ok {
				return addrs, true
			}
		}
	}
	if named == nil {
		return n.behindDoor(s, name)
	}
	if addrs, ok := n.lookup(named, name); ok { // an alias may end in the name of its network
		return addrs, true
	}
	return n.lookup(named, short)
}

// behindDoor resolves the name or an alias of a service to which a sealed container has a door. If a door names the service
// but leads to no address, addrs is empty and exists is true. Aliases with dots are ignored, so that the other stack cannot
// answer for names on the internet.
func (n names) behindDoor(s *sandbox, name string) (addrs []netip.Addr, exists bool) {
	seal, nodes := n.borders.boundary(s.Seal)
	if seal == nil || strings.Contains(name, ".") {
		return nil, false
	}
	for _, d := range seal.Doors {
		target, hasTarget := nodes.Targets[d.Target()]
		named := strings.EqualFold(d.Service, name)
		switch {
		case !hasTarget || s.in(d.NetworkID) == nil: // the service is gone, or the container is not in its network
			if named {
				n.borders.refusals.add(s, cluster.Refusal{Door: cluster.Door{Service: d.Service, Port: d.Port}})
			}
		case named && target.VIP.IsValid():
			return []netip.Addr{target.VIP}, true
		default:
			addrs, _ = n.overlay.Lookup(d.NetworkID, name, netip.Addr{})
			if addrs = slices.DeleteFunc(addrs, func(a netip.Addr) bool { return !target.Has(a) }); len(addrs) > 0 {
				return addrs, true
			}
		}
		exists = exists || named
	}
	return nil, exists
}

// networkIn splits NAME.NETWORK. The endpoint is nil if the container is in no such network.
func (s *sandbox) networkIn(name string) (ep *endpoint, short string) {
	for at := strings.LastIndexByte(name, '.'); at > 0; at = strings.LastIndexByte(name[:at], '.') {
		for i := range s.Endpoints { // both names may have dots
			if ep := &s.Endpoints[i]; strings.EqualFold(ep.NetworkName, name[at+1:]) {
				return ep, name[:at]
			}
		}
	}
	return nil, ""
}

// searchOrder returns the endpoints of a container in the order in which their networks are searched for a name. First
// come those whose network has the longest prefix STACK_ in common with the name, because any container in another
// network could have the name as an alias. Among equals, those come first in which the container's own stack has the name.
func (s *sandbox) searchOrder(name string, inOwnStack func(networkID, name string, asker netip.Addr) bool) []*endpoint {
	var own, others []*endpoint
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; inOwnStack(ep.NetworkID, name, ep.Addr.Addr()) {
			own = append(own, ep)
		} else {
			others = append(others, ep)
		}
	}

	name = strings.TrimPrefix(strings.ToLower(name), "tasks.")
	commonPrefix := func(ep *endpoint) int {
		network := strings.ToLower(ep.NetworkName)
		at := strings.LastIndexByte(name, '_')
		for at >= 0 && !strings.HasPrefix(network, name[:at+1]) {
			at = strings.LastIndexByte(name[:at], '_')
		}
		return at
	}

	order := slices.Concat(own, others)
	slices.SortStableFunc(order, func(a, b *endpoint) int { return commonPrefix(b) - commonPrefix(a) })
	return order
}

// lookup resolves a name in the network of an endpoint, for its container.
func (n names) lookup(ep *endpoint, name string) ([]netip.Addr, bool) {
	if len(ep.DNSNames) == 0 {
		return nil, false // a network without names
	}
	if ep.Kind == hostnet.DriverOverlay {
		if addrs, ok := n.overlay.Lookup(ep.NetworkID, name, ep.Addr.Addr()); ok {
			return addrs, true
		} // otherwise try the store: only the container's own host knows names such as its short id
	}
	for _, l := range ep.Links {
		if ref, alias := cutLink(l); strings.EqualFold(alias, name) && !strings.EqualFold(ref, name) {
			name = ref
			break
		}
	}
	addrs := n.store.lookup(ep.NetworkID, name)
	return addrs, len(addrs) > 0
}

// Name returns the name, followed by that of its network, of an address in one of a container's
// networks.
func (n names) Name(container string, addr netip.Addr) (string, bool) {
	s := n.store.sandbox(container)
	if s == nil {
		return "", false
	}
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		if len(ep.DNSNames) == 0 {
			continue
		}
		name := ""
		if ep.Kind == hostnet.DriverOverlay {
			name, _ = n.overlay.LookupAddr(ep.NetworkID, addr)
		} else {
			name = n.store.nameOf(ep.NetworkID, addr)
		}
		if name != "" {
			return name + "." + ep.NetworkName, true
		}
	}
	return "", false
}

// Fallback returns what the resolver does with a query for a name that no network of a container has.
func (n names) Fallback(container, name string) dns.Fallback {
	s := n.store.sandbox(container)
	internal := s != nil && n.internal(s, name)
	switch {
	// The name may belong to the swarm (it is internal, has no dot, or is NAME.NETWORK), and this daemon does not know
	// the container or all of its networks yet.
	case (internal || !strings.Contains(name, ".") || s.namesNetwork(name)) && (s == nil || n.hasUnannouncedNetwork(s)):
		return dns.Fail
	case internal:
		return dns.NotFound
	}
	return dns.Forward
}

// namesNetwork reports whether name is NAME.NETWORK for an overlay network of s, which may be nil. If the network is
// named like a public top-level domain, such names count as external.
func (s *sandbox) namesNetwork(name string) bool {
	if s == nil {
		return false
	}
	ep, _ := s.networkIn(name)
	_, public := publicsuffix.PublicSuffix(name)
	return ep != nil && ep.Kind == hostnet.DriverOverlay && !public
}

// Pending implements dns.Names. Names are pending after a restart if the previous daemon did not save them.
func (n names) Pending(container string) <-chan struct{} {
	s := n.store.sandbox(container)
	if s == nil {
		return nil
	}
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; ep.Kind == hostnet.DriverOverlay && len(ep.DNSNames) > 0 {
			if known := n.overlay.NamesPending(ep.NetworkID); known != nil {
				return known
			}
		}
	}
	return nil
}

// hasUnannouncedNetwork reports whether s is in a network that the swarm has not announced yet to this daemon,
// which therefore cannot deny that a name exists.
func (n names) hasUnannouncedNetwork(s *sandbox) bool {
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; ep.Kind == hostnet.DriverOverlay && !n.overlay.Knows(ep.NetworkID) {
			return true
		}
	}
	return false
}

// internal reports whether a query can only be about the swarm, so that no server outside is asked:
// for the tasks of a service, or for the name of an address in a network of the swarm.
func (n names) internal(s *sandbox, name string) bool {
	addr, reverse := dns.FromArpa(name)
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		switch {
		case ep.Kind != hostnet.DriverOverlay:
		case reverse && n.overlay.Has(ep.NetworkID, addr):
			return true
		case !reverse && n.isTasks(s, ep.NetworkName, name):
			return true
		}
	}
	return false
}

// isTasks reports whether name is tasks.SERVICE or tasks.SERVICE.NETWORK. Names of services have no
// dots. A name that ends in a public top-level domain, such as tasks.org, or in a search domain is one
// outside.
func (n names) isTasks(s *sandbox, network, name string) bool {
	service, ok := strings.CutPrefix(strings.ToLower(name), "tasks.")
	service = strings.TrimSuffix(service, "."+strings.ToLower(network))
	if !ok || service == "" || strings.Contains(service, ".") {
		return false
	}
	if _, public := publicsuffix.PublicSuffix(name); public {
		return false
	}
	for _, domain := range firstOf(s.DNSSearch, n.cfg.DNSSearch, dns.ReadResolvConf(n.cfg.ResolvConf).Search) {
		if strings.HasSuffix(name, "."+strings.ToLower(strings.Trim(domain, "."))) {
			return false
		}
	}
	return true
}

// Upstreams returns the servers to which a container's queries for names outside go. A container
// without a gateway gets only the servers that it names itself, queried from its own namespace: the resolver sends no
// query from the host's namespace for it.
func (n names) Upstreams(container string) dns.Upstreams {
	s := n.store.sandbox(container)
	if s == nil {
		return dns.Upstreams{}
	}
	host := dns.ReadResolvConf(n.cfg.ResolvConf)
	isolated := len(s.gateways()) == 0
	up := dns.Upstreams{Options: dns.ParseOptions(firstOf(s.DNSOptions, n.cfg.DNSOptions, host.Options))}
	for _, a := range s.DNS {
		server := dns.Upstream{Addr: a, NetNS: s.NetNS}
		if a.IsLoopback() && s.Seal != "" {
			continue
		} else if a.IsLoopback() {
			server.NetNS = "" // a loopback address is the host's
		}
		if server.NetNS != "" || !isolated {
			up.Servers = append(up.Servers, server)
		}
	}
	if len(s.DNS) > 0 || isolated {
		return up
	}
	up.Servers = n.hostUpstreams(host).Servers
	return up
}

// hostUpstreams returns the host's name servers.
func (n names) hostUpstreams(host dns.ResolvConf) dns.Upstreams {
	up := dns.Upstreams{Options: dns.ParseOptions(firstOf(n.cfg.DNSOptions, host.Options))}
	for _, a := range firstOf(n.cfg.ForwardDNS, host.Servers) {
		up.Servers = append(up.Servers, dns.Upstream{Addr: a})
	}
	return up
}
