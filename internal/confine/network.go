package confine

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
)

// networkOptions are the options that need no role admin, since they concern only the network itself.
var networkOptions = []string{
	"com.docker.network.driver.mtu", "com.docker.network.bridge.enable_icc", "com.docker.network.bridge.enable_ip_masquerade",
	hostBinding, "encrypted",
}

const hostBinding = "com.docker.network.bridge.host_binding_ipv4"

// NewNetwork returns what only admin may set in a new network, apart from its subnets.
func NewNetwork(n *network.CreateRequest) Options {
	found := Network(&network.Network{Name: n.Name, Driver: n.Driver, Ingress: n.Ingress, Labels: n.Labels})
	if n.IPAM != nil {
		found.add(n.IPAM.Driver != "" && n.IPAM.Driver != "default", "the IPAM driver %s", n.IPAM.Driver)
	}
	binding, _ := netip.ParseAddr(n.Options[hostBinding]) // the engine refuses other texts
	found = append(found, bindAddress(binding)...)
	for _, key := range slices.Sorted(maps.Keys(n.Options)) {
		found.add(!slices.Contains(networkOptions, key), "the network option %s", key)
	}
	return found
}

// Network returns why only admin may remove an existing network.
func Network(n *network.Network) (found Options) {
	// A network that only has the configuration for others has the driver null.
	found.add(!slices.Contains([]string{"", "default", "bridge", "overlay"}, n.Driver) && !n.ConfigOnly, "the network driver %s", n.Driver)
	found.add(n.Ingress || n.Name == "ingress", "the ingress network")
	found.add(n.Name == "docker_gwbridge", "the network %s", n.Name)
	return append(found, Labels(n.Labels)...)
}

// Endpoint returns what only admin may set in an endpoint, which may be nil. A container may send from its link-local
// addresses, and clouds have their name servers at IPv4 link-local addresses.
func Endpoint(ep *network.EndpointSettings) (found Options) {
	if ep == nil || ep.IPAMConfig == nil {
		return nil
	}
	for _, a := range ep.IPAMConfig.LinkLocalIPs {
		found.add(a.Unmap().Is4(), "the link-local address %s", a)
	}
	return found
}

// OfHost reports whether a name or an address leads to something that only the host can reach: its loopback, or a
// link-local address such as a cloud's metadata service.
func OfHost(host string) bool {
	host = strings.TrimSuffix(strings.ToLower(strings.Trim(host, "[]")), ".")
	if a, err := netip.ParseAddr(host); err == nil {
		a = a.WithZone("").Unmap()
		return a.IsLoopback() || a.IsUnspecified() || a.IsLinkLocalUnicast()
	}
	return host == "localhost" || strings.HasSuffix(host, ".localhost")
}
