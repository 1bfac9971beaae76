package cluster

import (
	"net/netip"
	"slices"
)

var nonPublicNetworks = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),
	netip.MustParsePrefix("10.0.0.0/8"),
	netip.MustParsePrefix("100.64.0.0/10"), // carrier-grade NAT, and VPNs such as Tailscale
	netip.MustParsePrefix("127.0.0.0/8"),
	netip.MustParsePrefix("168.63.129.16/32"), // Azure's services for the host
	netip.MustParsePrefix("169.254.0.0/16"),
	netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.0.0.0/24"), // assigned to protocols; has Oracle's metadata service
	netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("198.18.0.0/15"), // for benchmarks, and used like a private network
	netip.MustParsePrefix("224.0.0.0/3"),   // multicast, reserved and broadcast
	netip.MustParsePrefix("::/3"),          // loopback, and the forms of IPv4 addresses, also that of NAT64
	netip.MustParsePrefix("2002::/16"),     // 6to4
	netip.MustParsePrefix("fc00::/7"),
	netip.MustParsePrefix("fe80::/10"),
	netip.MustParsePrefix("fec0::/10"),
	netip.MustParsePrefix("ff00::/8"),
}

// NonPublicNetworks returns the networks that are not part of the internet: private, loopback, link-local and multicast ones.
func NonPublicNetworks() []netip.Prefix { return slices.Clone(nonPublicNetworks) }

// IsPublicAddr reports whether an address is valid and in none of NonPublicNetworks.
func IsPublicAddr(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return a.IsValid() && !slices.ContainsFunc(nonPublicNetworks, func(p netip.Prefix) bool { return p.Contains(a) })
}

// maxPublicAddrs limits Node.PublicAddrs.
const maxPublicAddrs = 256

// PublicAddrs returns addresses in the form of Node.PublicAddrs: public, sorted, distinct and limited in number.
func PublicAddrs(all []netip.Addr) []netip.Addr {
	public := slices.DeleteFunc(SortedAddrs(all), func(a netip.Addr) bool { return !IsPublicAddr(a) })
	return slices.Clone(public[:min(len(public), maxPublicAddrs)])
}

// SortedAddrs returns the distinct valid addresses of a list in order, as packets have them.
func SortedAddrs(all []netip.Addr) (sorted []netip.Addr) {
	for _, a := range all {
		if a.IsValid() {
			sorted = append(sorted, a.Unmap().WithZone(""))
		}
	}
	slices.SortFunc(sorted, netip.Addr.Compare)
	return slices.Compact(sorted)
}

// HasAddrIn reports whether one of KnownAddrs is in a network.
func (n *Node) HasAddrIn(p netip.Prefix) bool {
	return slices.ContainsFunc(SortedAddrs(n.KnownAddrs()), p.Contains)
}

// KnownAddrs returns all addresses that the swarm knows of a node's host. Some may be zero or occur twice.
func (n *Node) KnownAddrs() []netip.Addr {
	advertised, _ := netip.ParseAddr(n.Status.Addr) // zero before it has connected
	all := append([]netip.Addr{advertised, n.DataAddr, n.Tunnel.Endpoint.Addr()}, n.PublicAddrs...)
	if n.Manager != nil {
		at, _ := netip.ParseAddrPort(n.Manager.Addr)
		all = append(all, at.Addr())
	}
	for _, p := range n.Floats {
		all = append(all, p.Addr())
	}
	return all
}
