package overlay

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/udptunnel"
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
	return least - v.overhead(), nil
}

func (v *view) overhead() int {
	if v.net.Encrypted {
		return udptunnel.Overhead(v.self.addr) // VXLAN with ESP takes less
	}
	return overhead(v.self.addr)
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

// find returns the MTU of the route to an address, or of the interface that has it. It is 0 if there is none
// at present.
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
	if index == 0 { // another's, or one of a whole range that is this host's, as lo's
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
