package link

import (
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// DefaultMTU returns the MTU for bridges: the smallest of the host's default routes, but at most Ethernet's 1500, and
// at least the 1280 that IPv6 needs. The routes of IPv6 count only if IPv4 has none.
func (l *Host) DefaultMTU() (int, error) {
	mtu, found := 1500, false
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		routes, err := l.RouteList(nil, family)
		if err != nil {
			return 0, err
		}
		for _, r := range routes {
			if ToPrefix(r.Dst).Bits() > 0 {
				continue
			}
			if found = true; r.MTU > 0 {
				mtu = min(mtu, r.MTU)
			}
			for _, hop := range append(r.MultiPath, &netlink.NexthopInfo{LinkIndex: r.LinkIndex}) {
				if device, err := l.LinkByIndex(hop.LinkIndex); err == nil { // a blackhole or multipath route has none
					mtu = min(mtu, device.Attrs().MTU)
				}
			}
		}
		if found {
			break
		}
	}
	return max(mtu, 1280), nil
}
