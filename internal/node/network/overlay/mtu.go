package overlay

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// pathMTUs caches the path MTU to each node. It belongs to the holder of Overlay.ioLock.
type pathMTUs struct {
	links *link.Host
	known map[netip.Addr]int
}

// network returns a network's MTU: that of its options, or the smallest path MTU to the other nodes minus the
// overhead of encapsulation.
func (m *pathMTUs) network(v *view) (int, error) {
	if v.net.MTU > 0 {
		return v.net.MTU, nil
	}
	least, err := m.least(v)
	if err != nil {
		return 0, err
	}
	return v.mtuOver(least), nil
}

const (
	// espOverhead is what an encrypted network reserves for ESP. It is more than ESP needs, and cannot
	// change, because the nodes of a network must agree.
	espOverhead = 46
	// WireGuard pads a packet to a multiple of wireGuardBlock, and adds its header and tag and those of UDP and IP.
	wireGuardBlock     = 16
	wireGuardOverhead4 = 32 + 8 + 20
	wireGuardOverhead6 = 32 + 8 + 40
	// minIPv6MTU is the smallest MTU at which an interface keeps its IPv6 addresses.
	minIPv6MTU = 1280
)

// mtuOver returns the MTU of the network's interfaces for a path MTU. If one node of an encrypted network lacks
// IPsec, all leave room for WireGuard.
func (v *view) mtuOver(path int) int {
	if !v.net.Encrypted {
		return path - overhead(v.self.addr)
	}
	if v.allHaveIPsec() {
		return path - overhead(v.self.addr) - espOverhead
	}
	room := path - wireGuardOverhead4
	if v.self.addr.Is6() {
		room = path - wireGuardOverhead6
	}
	mtu := min(room-room%wireGuardBlock, tunnelMTU) - overhead(tunnelNet.Addr())
	if v.subnets.IPv6().Is6() {
		return max(mtu, minIPv6MTU)
	}
	return mtu
}

// allHaveIPsec reports whether this node and all peers have an ESP key, so that WireGuard is not used.
func (v *view) allHaveIPsec() bool {
	return len(v.net.ESP) > 0 && !slices.ContainsFunc(v.peers, func(p nodeapi.Peer) bool { return len(p.ESP) == 0 })
}

// least returns the smallest path MTU to the nodes of a network.
func (m *pathMTUs) least(v *view) (int, error) {
	least := 0
	addrs := []netip.Addr{v.self.addr}
	for _, p := range v.peers {
		addrs = append(addrs, p.DataAddr)
	}
	for _, a := range addrs {
		if _, known := m.known[a]; !known && a.IsValid() {
			m.known[a] = m.find(a, a == v.self.addr)
		}
		if mtu := m.known[a]; mtu > 0 && (least == 0 || mtu < least) {
			least = mtu
		}
	}
	if least == 0 {
		return 0, errs.Unavailablef("no interface has the data path address %s", v.self.addr)
	}
	return min(least, 65535), nil
}

// find returns the MTU of the route to an address, or, if own is set, of this host's interface that has it.
// It is 0 if there is none at present.
func (m *pathMTUs) find(a netip.Addr, own bool) int {
	index := 0
	if own {
		addrs, err := m.links.AddrList(nil, unix.AF_UNSPEC)
		if err != nil {
			return 0
		}
		for _, have := range addrs {
			if have.IP.Equal(a.AsSlice()) {
				index = have.LinkIndex
			}
		}
	}
	if index == 0 { // another host's address, or one in a local range such as 127.0.0.0/8
		routes, err := m.links.RouteGet(a.AsSlice())
		if err != nil || len(routes) == 0 || own && routes[0].Type != unix.RTN_LOCAL {
			return 0
		}
		if routes[0].MTU > 0 {
			return routes[0].MTU
		}
		index = routes[0].LinkIndex
	}
	l, err := m.links.LinkByIndex(index)
	if err != nil {
		return 0
	}
	return l.Attrs().MTU
}
