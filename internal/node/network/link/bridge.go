package link

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Bridge describes a bridge.
type Bridge struct {
	Name string
	MTU  int
	// MAC is the bridge's address. Without one a bridge has the lowest address of its ports, which
	// changes with them.
	MAC   net.HardwareAddr
	Addrs []netip.Prefix // of either family
	Alias string         // instead of the owner's mark
}

// Bridge creates a bridge, or changes an existing one to the description. It reports whether it existed.
func (l *Host) Bridge(b Bridge) (existed bool, err error) {
	link, err := l.LinkByName(b.Name)
	if Missing(err) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.MTU, attrs.HardwareAddr = b.Name, b.MTU, b.MAC
		link = &netlink.Bridge{LinkAttrs: attrs}
		alias := cmp.Or(b.Alias, l.mark.alias())
		if err = l.LinkAdd(link); err == nil && alias != "" {
			err = l.LinkSetAlias(link, alias)
		}
	} else if err == nil {
		existed = true
		if link.Type() != "bridge" {
			return true, errs.Invalidf("interface %s is there already and is no bridge", b.Name)
		}
	}
	if err == nil {
		err = l.configureBridge(link, b)
	}
	if err != nil {
		return existed, fmt.Errorf("bridge %s: %w", b.Name, err)
	}
	return existed, nil
}

func (l *Host) configureBridge(link netlink.Link, b Bridge) error {
	if disableIPv6Value(b.Addrs) == "0" { // the bridge has an IPv6 address: forward IPv6
		if _, err := l.Forward(true); err != nil {
			return err
		}
	}
	// Remove other addresses only from a bridge with this daemon's mark: not from an operator's, nor from one with an
	// alias of its own.
	if link.Attrs().Alias == l.mark.alias() && b.Alias == "" {
		if err := l.removeAddrsExcept(link, b.Addrs); err != nil {
			return err
		}
	}
	return l.Raise(link, b.Addrs...)
}

// removeAddrsExcept removes all addresses from a bridge except for those to keep. For IPv6, the kernel ignores the
// prefix length when it compares addresses.
func (l *Host) removeAddrsExcept(link netlink.Link, keep []netip.Prefix) error {
	have, err := l.AddrList(link, unix.AF_UNSPEC)
	if err != nil {
		return err
	}
	for i := range have {
		addr := ToPrefix(have[i].IPNet)
		stays := func(p netip.Prefix) bool { return p == addr || p.Addr() == addr.Addr() && addr.Addr().Is6() }
		if slices.ContainsFunc(keep, stays) || have[i].Scope == unix.RT_SCOPE_LINK {
			continue
		}
		if err := l.AddrDel(link, &have[i]); err != nil && !Missing(err) && !errors.Is(err, unix.EADDRNOTAVAIL) {
			return fmt.Errorf("address %s: %w", addr, err)
		}
	}
	return nil
}

// Raise adds addresses to an interface and sets it up. IPv6 is disabled on an interface that gets no IPv6
// address.
func (l *Host) Raise(link netlink.Link, addrs ...netip.Prefix) error {
	if _, err := namespace.SetAll(l.ns, ipv6Sysctls(link.Attrs().Name, addrs)); err != nil {
		return err
	}
	for _, a := range addrs {
		if err := l.AddrReplace(link, Address(a)); err != nil {
			return err
		}
	}
	if link.Attrs().Flags&net.FlagUp != 0 {
		return nil
	}
	return l.LinkSetUp(link)
}

// RaiseBare sets an interface up without addresses. If ipv6 is set, IPv6 is enabled all the same.
func (l *Host) RaiseBare(link netlink.Link, ipv6 bool) error {
	if !ipv6 {
		return l.Raise(link)
	}
	name := link.Attrs().Name
	set := ipv6Sysctls(name, []netip.Prefix{netip.PrefixFrom(netip.IPv6Unspecified(), 0)})
	set[setting("ipv6", name, "addr_gen_mode")] = "1" // not even a link-local address
	if _, err := namespace.SetAll(l.ns, set); err != nil {
		return err
	}
	return l.LinkSetUp(link)
}

// Pair describes a veth pair: the container's interface, and the host's end, which is a port of a bridge.
type Pair struct {
	Name     string // of the host's end
	Inside   string // name of the container's interface
	Bridge   int    // index
	MTU      int
	MAC      net.HardwareAddr // of the container's interface
	Shown    net.HardwareAddr // the address that other containers use, if it differs
	Addrs    []netip.Prefix   // of either family
	Isolated bool             // isolated from other such ports
	// Pinned adds a fixed bridge entry for the MAC address, so that no other port can take it over.
	Pinned bool
}

// Plug connects the namespace ns by a veth pair. It returns the index of the host's end.
func (l *Host) Plug(p Pair, ns netns.NsHandle) (int, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.MasterIndex, attrs.Flags, attrs.Group = p.Name, p.MTU, p.Bridge, net.FlagUp, l.mark.Group()
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerHardwareAddr, veth.PeerNamespace, veth.PeerMTU = p.Inside, p.MAC, netlink.NsFd(ns), uint32(p.MTU)
	if err := l.LinkAdd(veth); err != nil {
		return 0, fmt.Errorf("interface %s: %w", p.Name, err)
	}
	index := veth.Attrs().Index
	if err := l.SealPort(p.Name); err != nil {
		return index, fmt.Errorf("interface %s: %w", p.Name, err)
	}
	if p.Isolated {
		// Bridged frames do not pass the IP hooks, so the bridge has to isolate the ports.
		if err := l.LinkSetIsolated(veth, true); err != nil {
			return index, fmt.Errorf("interface %s: %w", p.Name, err)
		}
	}
	if p.Pinned {
		mac := p.MAC
		if p.Shown != nil {
			mac = p.Shown
		}
		if err := l.Pin(index, mac); err != nil {
			return index, fmt.Errorf("interface %s: %w", p.Name, err)
		}
	}
	if err := configureInside(ns, p); err != nil {
		return index, fmt.Errorf("interface %s: %w", p.Inside, err)
	}
	return index, nil
}

// sticky is NTF_STICKY, which x/sys lacks: the entry does not move to another port.
const sticky = 1 << 6

// Pin adds a fixed entry for a MAC address at a port of a bridge.
func (l *Host) Pin(index int, mac net.HardwareAddr) error {
	return l.NeighSet(&netlink.Neigh{
		LinkIndex: index, Family: unix.AF_BRIDGE, HardwareAddr: mac, State: netlink.NUD_NOARP, Flags: netlink.NTF_MASTER | sticky,
	})
}

// configureInside gives the container's interface its addresses and sets it up.
func configureInside(ns netns.NsHandle, p Pair) error {
	return Inside(ns, func(h *Handle) error {
		link, err := h.LinkByName(p.Inside)
		if err != nil {
			return err
		}
		if disableIPv6Value(p.Addrs) == "0" { // the interface has an IPv6 address
			if _, err := namespace.SetAll(ns, ipv6Sysctls(p.Inside, p.Addrs)); err != nil {
				return err
			}
		}
		for _, a := range p.Addrs {
			if err := h.AddrAdd(link, Address(a)); err != nil {
				return err
			}
		}
		return h.LinkSetUp(link)
	})
}

// Inside calls do with a netlink handle for a container's namespace.
func Inside(ns netns.NsHandle, do func(*Handle) error) error {
	h, err := NewHandle(ns)
	if err != nil {
		return err
	}
	defer h.Close()
	return do(h)
}

// Everywhere returns the destination of a default route in the family of gw.
func Everywhere(gw netip.Addr) *net.IPNet {
	if gw.Is6() {
		return ToIPNet(netip.PrefixFrom(netip.IPv6Unspecified(), 0))
	}
	return ToIPNet(netip.PrefixFrom(netip.IPv4Unspecified(), 0))
}

// RouteVia sets a container's default route to a gateway. If gw is unspecified, the route has only the
// interface.
func RouteVia(ns netns.NsHandle, inside string, gw netip.Addr) error {
	return Inside(ns, func(h *Handle) error {
		route, err := h.defaultRoute(inside, gw)
		if err != nil {
			return err
		}
		return h.RouteReplace(route)
	})
}

// OfferRoute is RouteVia for an interface that the container may have changed. It does nothing if the container has a
// default route of its own, or has made the gateway unreachable.
func OfferRoute(ns netns.NsHandle, inside string, gw netip.Addr) error {
	return Inside(ns, func(h *Handle) error {
		route, err := h.defaultRoute(inside, gw)
		if err == nil {
			err = h.RouteAdd(route)
		}
		if errors.Is(err, unix.EEXIST) || Unusable(err) {
			return nil
		}
		return err
	})
}

// Unusable reports whether a route was refused because its interface is missing, down, or without the address or
// the address family that the route needs.
func Unusable(err error) bool {
	return Missing(err) || slices.ContainsFunc([]error{unix.ENETDOWN, unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES},
		func(target error) bool { return errors.Is(err, target) })
}

func (h *Handle) defaultRoute(inside string, gw netip.Addr) (*netlink.Route, error) {
	link, err := h.LinkByName(inside)
	if err != nil {
		return nil, err
	}
	route := &netlink.Route{LinkIndex: link.Attrs().Index, Gw: gw.AsSlice(), Dst: Everywhere(gw)}
	if gw.IsUnspecified() {
		route.Gw, route.Scope = nil, netlink.SCOPE_LINK
	}
	return route, nil
}

// OtherDefaultRoute reports whether RouteVia would replace a route of a family other than the one that it set with the
// arguments inside and gw. If it set none, inside is empty.
func OtherDefaultRoute(ns netns.NsHandle, ipv6 bool, inside string, gw netip.Addr) (found bool, err error) {
	family, metric := unix.AF_INET, 0
	if ipv6 {
		family, metric = unix.AF_INET6, 1024 // the kernel's default
	}
	err = Inside(ns, func(h *Handle) error {
		own := &netlink.Route{LinkIndex: -1}
		if inside != "" {
			if route, err := h.defaultRoute(inside, gw); err == nil {
				own = route
			}
		}
		routes, err := h.RouteList(nil, family)
		found = slices.ContainsFunc(routes, func(r netlink.Route) bool {
			// A default route with the metric that RouteVia uses, but with another interface or gateway than own.
			return ToPrefix(r.Dst).Bits() <= 0 && r.Priority == metric && (r.LinkIndex != own.LinkIndex || !r.Gw.Equal(own.Gw))
		})
		return err
	})
	return found, err
}

// RouteNeighbour adds a route in a container to a single address by a gateway.
func RouteNeighbour(ns netns.NsHandle, inside string, neighbour, gw netip.Addr) error {
	return Inside(ns, func(h *Handle) error {
		link, err := h.LinkByName(inside)
		if err != nil {
			return err
		}
		return h.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: gw.AsSlice(), Dst: ToIPNet(netip.PrefixFrom(neighbour, neighbour.BitLen()))})
	})
}

// Carrier waits until interfaces are operational, or returns nil after a second. The kernel reports them as operational
// shortly after both ends of a veth pair are up, and drops earlier packets.
func (l *Host) Carrier(indices ...int) error {
	end := time.Now().Add(time.Second)
	for _, i := range indices {
		for ; time.Now().Before(end); time.Sleep(200 * time.Microsecond) {
			link, err := l.LinkByIndex(i)
			if err != nil {
				return err
			}
			if link.Attrs().OperState == netlink.OperUp {
				break
			}
		}
	}
	return nil
}
