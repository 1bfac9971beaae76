package network

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

// sandbox is a container's network namespace as it is stored on disk. The names of its fields are the
// keys of the file. A record is replaced, never changed, once other goroutines can see it. The zero
// value stands for a container without a sandbox.
type sandbox struct {
	ContainerID string
	Name        string
	Hostname    string
	Domainname  string
	NetNS       string // "" is the network namespace of the host
	Dir         string
	Endpoints   []endpoint
	Ports       []binding
	Published   network.PortMap // as requested; nil in records of early releases
	Clients     []netip.Prefix  `json:",omitempty"` // see SandboxRequest
	Exposed     []network.Port  `json:",omitempty"`
	DNS         []netip.Addr
	DNSSearch   []string
	DNSOptions  []string
	ExtraHosts  []string
	Resolver    bool // the daemon answers DNS queries inside, at 127.0.0.11
	Guarded     bool // see SandboxRequest
	NoIPv6      bool
	Seal        string `json:",omitempty"` // see SandboxRequest
	NoLinkLocal bool   `json:",omitempty"` // see SandboxRequest
	Offline     bool   `json:",omitempty"` // see SandboxRequest

	// served is set if this process has the sandbox's sockets: those of its published ports and its
	// resolver. After a restart of the daemon nothing has them until Adopt.
	served  bool
	sysctls map[string]string // set when the sandbox is created
	// leaving are endpoints that are being detached. No other container gets their addresses until then.
	leaving []endpoint
}

// endpoint connects a sandbox to a network.
type endpoint struct {
	Endpoint
	Kind     string            // the network's driver
	IfName   string            // of the interface in the container
	HostLink string            // the host's end of the veth pair
	Sysctls  map[string]string // of the interface, which their keys call IFNAME
	Links    []string
	Priority int
	// Hidden marks the endpoint in the gateway network that a task has besides those it requested.
	Hidden bool
	// External is set in a swarm network that is not internal.
	External bool
	Claim    string `json:"Task"` // to the address, if the swarm or an IPAM plugin has assigned it
	Ingress  bool   // in the ingress network, which has no DNS names
}

// newSandbox returns the record of a sandbox without endpoints.
func newSandbox(req SandboxRequest) (*sandbox, error) {
	if req.ContainerID == "" || strings.ContainsAny(req.ContainerID, "/.") {
		return nil, errs.Invalidf("invalid container id %q", req.ContainerID)
	}
	return &sandbox{ContainerID: req.ContainerID, Name: req.ContainerName, Hostname: req.Hostname, Domainname: req.Domainname, Dir: req.Dir,
		Guarded: req.Guarded, Seal: req.Seal, NoLinkLocal: req.NoLinkLocal, Offline: req.Offline, NoIPv6: req.NoIPv6,
		Published: req.Ports, Clients: req.Clients, Exposed: req.Exposed,
		DNS: req.DNS, DNSSearch: req.DNSSearch, DNSOptions: req.DNSOptions, ExtraHosts: req.ExtraHosts, sysctls: req.Sysctls}, nil
}

// exists reports whether s is not the zero value.
func (s *sandbox) exists() bool { return s.ContainerID != "" }

// onHost reports whether s is in the host's network namespace.
func (s *sandbox) onHost() bool {
	return len(s.Endpoints) == 1 && s.Endpoints[0].Kind == hostnet.DriverHost
}

// in returns the endpoint in a network, or nil.
func (s *sandbox) in(networkID string) *endpoint {
	for i := range s.Endpoints {
		if s.Endpoints[i].NetworkID == networkID {
			return &s.Endpoints[i]
		}
	}
	return nil
}

// occupies returns the endpoint in a network, also while it is being detached, or nil.
func (s *sandbox) occupies(networkID string) *endpoint {
	for i := range s.leaving {
		if s.leaving[i].NetworkID == networkID {
			return &s.leaving[i]
		}
	}
	return s.in(networkID)
}

// inIngress reports whether s is in the ingress network.
func (s *sandbox) inIngress() bool {
	return slices.ContainsFunc(s.Endpoints, func(ep endpoint) bool { return ep.Ingress })
}

// without returns the endpoints of s in networks in which other has none.
func (s *sandbox) without(other *sandbox) (all []*endpoint) {
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; other.in(ep.NetworkID) == nil {
			all = append(all, ep)
		}
	}
	return all
}

// gateway returns the endpoint that has the default route of a family, or nil.
func (s *sandbox) gateway(ipv6 bool) *endpoint {
	var best *endpoint
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		if ep.gateway(ipv6).IsValid() && ep.Kind != hostnet.DriverOverlay && (best == nil || ep.precedes(best)) {
			best = ep
		}
	}
	return best
}

func (ep *Endpoint) addr(ipv6 bool) netip.Prefix {
	if ipv6 {
		return ep.Addr6
	}
	return ep.Addr
}

func (ep *Endpoint) gateway(ipv6 bool) netip.Addr {
	if ipv6 {
		return ep.Gateway6
	}
	return ep.Gateway
}

// precedes reports whether ep rather than other has the default routes. The order is Docker's.
func (ep *endpoint) precedes(other *endpoint) bool {
	gateways := func(ep *endpoint) (n int) {
		for _, ipv6 := range hostnet.Families {
			if ep.gateway(ipv6).IsValid() {
				n++
			}
		}
		return n
	}
	switch {
	case ep.Hidden != other.Hidden:
		return ep.Hidden
	case ep.Priority != other.Priority:
		return ep.Priority > other.Priority
	}
	if a, b := gateways(ep), gateways(other); a != b {
		return a > b
	}
	return ep.NetworkName < other.NetworkName
}

// gateways returns the endpoints that have a default route: one, unless the families differ.
func (s *sandbox) gateways() (all []*endpoint) {
	for _, ipv6 := range hostnet.Families {
		if ep := s.gateway(ipv6); ep != nil && !slices.Contains(all, ep) {
			all = append(all, ep)
		}
	}
	return all
}

// routes returns the gateways of the default routes that ep has.
func (s *sandbox) routes(ep *endpoint) (gateways []netip.Addr) {
	for _, ipv6 := range hostnet.Families {
		if s.gateway(ipv6) == ep {
			gateways = append(gateways, ep.gateway(ipv6))
		}
	}
	return gateways
}

// portAddrs returns the container's addresses to which packets for published ports go that reach the host
// in IPv4 and in IPv6. A container without IPv6 is reached from there by its IPv4 address, through a relay.
func (s *sandbox) portAddrs() (four, six netip.Addr) {
	if gw := s.gateway(false); gw != nil && gw.Kind == hostnet.DriverBridge { // macvlan and ipvlan bypass the host's rules
		four = gw.Addr.Addr()
	}
	switch gw := s.gateway(true); {
	case gw == nil:
		six = four
	case gw.Kind == hostnet.DriverBridge:
		six = gw.Addr6.Addr()
	}
	return four, six
}

// sameRoutes reports whether the default routes of both families are those of other.
func (s *sandbox) sameRoutes(other *sandbox) bool {
	id := func(ep *endpoint) string {
		if ep == nil {
			return ""
		}
		return ep.EndpointID
	}
	return !slices.ContainsFunc(hostnet.Families, func(ipv6 bool) bool { return id(s.gateway(ipv6)) != id(other.gateway(ipv6)) })
}

// sources returns the addresses from which s may send, by the host's ends of its interfaces. Each
// interface may use the addresses of all of them, since an answer can leave by another interface
// than the one on which the request arrived. The subnet of a user's overlay can be any, also that
// of a bridge or of the hosts, so its addresses do not count.
func (s *sandbox) sources() firewall.Sources {
	var own []netip.Addr
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; ep.Kind == hostnet.DriverOverlay && !ep.Ingress {
			continue
		}
		for _, a := range s.Endpoints[i].allAddrs() {
			own = append(own, a.Addr())
		}
	}
	out := firewall.Sources{}
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; s.Guarded && ep.Kind == hostnet.DriverBridge {
			out[ep.HostLink] = firewall.Source{Addrs: own, NoLinkLocal: s.NoLinkLocal}
		}
	}
	return out
}

// allAddrs returns the addresses of an endpoint's interface, including link-local ones.
func (ep *endpoint) allAddrs() []netip.Prefix { return append(ep.Addrs(), ep.LinkLocal...) }

// needsGatewayNetwork reports whether s lacks an endpoint in the gateway network: it is in a swarm
// network that is not internal and in no bridge network with a gateway. A task in the ingress network
// always needs one.
func (s *sandbox) needsGatewayNetwork() bool {
	var bridge, external, ingress bool
	for _, ep := range s.Endpoints {
		if ep.Hidden {
			return false
		}
		bridge = bridge || ep.Kind == hostnet.DriverBridge && ep.Gateway.IsValid()
		external = external || ep.External
		ingress = ingress || ep.Ingress
	}
	return ingress || external && !bridge
}

// freeIfName returns the first interface name with a prefix that s does not have.
func (s *sandbox) freeIfName(prefix string) string {
	for i := 0; ; i++ {
		name := fmt.Sprint(prefix, i)
		if !slices.ContainsFunc(s.Endpoints, func(ep endpoint) bool { return ep.IfName == name }) {
			return name
		}
	}
}

// dnsNames returns the names by which other containers in a network resolve a container.
func (s *sandbox) dnsNames(aliases []string, withHostname bool) []string {
	var out []string
	all := slices.Concat([]string{s.Name}, aliases, []string{s.ContainerID[:min(12, len(s.ContainerID))]})
	if withHostname {
		all = append(all, s.Hostname)
	}
	for _, n := range all {
		if n != "" && !slices.Contains(out, n) {
			out = append(out, n)
		}
	}
	return out
}

// dnsNames returns the DNS names of the container s in the network that er requests.
func (er EndpointRequest) dnsNames(s *sandbox) []string {
	return s.dnsNames(er.Aliases, er.Opts[cluster.OptNoHostname] != "true")
}

// is reports whether ref is the name of the container, or a prefix of its id with at least 12 characters.
func (s *sandbox) is(ref string) bool {
	return ref != "" && (s.Name == ref || len(ref) >= 12 && strings.HasPrefix(s.ContainerID, ref))
}

// public returns the exported form of s, without the endpoint in the gateway network.
func (s *sandbox) public() *Sandbox {
	out := &Sandbox{NetNS: s.NetNS, Ports: portMap(s.Ports)}
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; !ep.Hidden {
			out.Endpoints = append(out.Endpoints, ep.public())
		}
	}
	return out
}

// public returns ep with zero gateways instead of unspecified ones.
func (ep *endpoint) public() Endpoint {
	out := ep.Endpoint
	if out.Gateway.IsUnspecified() {
		out.Gateway = netip.Addr{}
	}
	if out.Gateway6.IsUnspecified() {
		out.Gateway6 = netip.Addr{}
	}
	return out
}
