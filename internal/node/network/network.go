// Package network manages the networks of a host: predefined and user-defined ones, the swarm's
// overlay networks and routing mesh, and the containers' addresses, published ports, names and firewall
// rules in them. It uses netlink and nftables, in tables of its own. It does not call managers: agent
// passes on what the swarm wants.
package network

import (
	"net/netip"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/claims"
)

// Swarm attaches containers to the swarm's attachable networks; see claims.Swarm.
type Swarm = claims.Swarm

// Attachment connects a container to a swarm network.
type Attachment = claims.Attachment

// SandboxRequest describes the network namespace of a container that starts.
type SandboxRequest struct {
	ContainerID   string
	ContainerName string // without the slash
	Hostname      string
	Domainname    string
	Endpoints     []EndpointRequest // without any, the container has only loopback
	Ports         network.PortMap   // -p: container port to host bindings
	Exposed       []network.Port    // ports that containers with a link to this one reach
	// Clients are the networks outside the host that may connect to the published ports, sorted and without
	// overlaps. Without any, all may.
	Clients []netip.Prefix
	// Dir is the directory for the files hosts and resolv.conf, which are mounted into the container.
	Dir        string
	DNS        []netip.Addr
	DNSSearch  []string
	DNSOptions []string
	ExtraHosts []string // name:address
	Sysctls    map[string]string
	// NoIPv6 is set if the container disables IPv6 by a sysctl.
	NoIPv6 bool
	// Guarded is set for a container without CAP_NET_ADMIN. The firewall drops packets that it sends
	// from other addresses than its own.
	Guarded bool
	// Seal names the sealed stack whose rules limit what the container reaches. The container must have neither
	// CAP_NET_ADMIN nor CAP_NET_RAW.
	Seal string
	// NoLinkLocal closes link-local addresses, except for DNS. It has no effect in the host's network namespace.
	NoLinkLocal bool
	// Offline refuses connections to anything but the overlay networks. It has no effect in the host's network namespace.
	Offline bool
	// Plain is set for a container that is not a task. In networks of the swarm, its addresses are
	// requests, and those of a task are already assigned.
	Plain bool
}

// EndpointRequest describes the connection of a container to one network. If an address is zero, it is
// chosen by the host, the swarm or an IPAM plugin.
type EndpointRequest struct {
	Network string // name or id
	Addr    netip.Addr
	Addr6   netip.Addr
	// LinkLocal are additional link-local addresses.
	LinkLocal []netip.Addr
	MAC       string
	Aliases   []string
	Links     []string
	Opts      map[string]string
	// GwPriority decides which network has the default route: the one with the highest, and the first
	// by name among equals.
	GwPriority int

	claim string // to the addresses that the swarm or an IPAM plugin has assigned
}

// Sandbox is a container's network namespace with its connections.
type Sandbox struct {
	// NetNS is the path of the namespace for the OCI spec. It is empty in the network "host".
	NetNS     string
	Endpoints []Endpoint
	Ports     network.PortMap // published ports with the host ports that were bound
}

// Endpoint is the connection of a container to one network.
type Endpoint struct {
	NetworkID   string
	NetworkName string
	EndpointID  string
	Addr        netip.Prefix
	Gateway     netip.Addr
	Addr6       netip.Prefix // zero in a network without IPv6, as is Gateway6
	Gateway6    netip.Addr
	LinkLocal   []netip.Prefix
	MAC         string
	Aliases     []string
	DNSNames    []string
}

// Addrs returns the endpoint's addresses of both families, without link-local ones.
func (ep *Endpoint) Addrs() (all []netip.Prefix) {
	for _, a := range []netip.Prefix{ep.Addr, ep.Addr6} {
		if a.IsValid() {
			all = append(all, a)
		}
	}
	return all
}
