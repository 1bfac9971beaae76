// Package floatingip adds and removes floating IP addresses on the interfaces of this host and announces
// them to neighbours. Managers decide which node has which address.
//
// The kernel holds each address with a short lifetime that is renewed, so that no address outlives the
// daemon by more than that, unless the swarm has no other node. The lifetime also marks the addresses as skep's.
package floatingip

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/neighbour"
)

const (
	// lease is the lifetime of an address. It is shorter than the time after which managers consider a node
	// down.
	lease      = 10 * time.Second
	renewAfter = 2 * time.Second
	// soleLease is the lifetime on the only node of a swarm. No other program gives an address a finite one that is so long.
	soleLease = 20 * 365 * 24 * time.Hour
)

// Host manages the floating addresses of a host. It is not safe for concurrent use.
type Host struct {
	// Alone means that no other node could take an address over, so that it should stay while the daemon hangs or restarts.
	Alone bool

	links   *link.Host
	ns      netns.NsHandle
	log     *slog.Logger
	wanted  []netip.Prefix      // the wanted addresses at the last check
	checked time.Time           // if zero, the host's addresses must be read again
	yielded map[netip.Addr]bool // addresses that another host has taken over while no manager answered
	// unverified has the addresses that another host may have too, and since when they are assigned to this one.
	unverified map[netip.Addr]time.Time
}

// New returns the floating addresses of the host's namespace ns.
func New(links *link.Host, ns netns.NsHandle, log *slog.Logger) *Host {
	return &Host{links: links, ns: ns, log: log, yielded: map[netip.Addr]bool{}, unverified: map[netip.Addr]time.Time{}}
}

// Reset discards what was learned while no manager answered. It is called when one answers again.
func (h *Host) Reset() {
	clear(h.yielded)
	h.checked = time.Time{}
}

// Reconcile assigns exactly the wanted floating addresses to the host. It must be called every few seconds to
// renew their lifetimes. Addresses in none of the host's subnets are added to the interface of self, the
// host's own address. disconnected means that no manager answers. As the addresses may have been assigned to other
// nodes since, Reconcile then removes those that another host uses. Otherwise it keeps such an address, and returns an
// error.
func (h *Host) Reconcile(want []netip.Prefix, self netip.Addr, disconnected bool) error {
	// Forget yielded addresses that are no longer wanted, so that this node uses them if they are assigned to it again.
	maps.DeleteFunc(h.yielded, func(a netip.Addr, _ bool) bool {
		return !slices.ContainsFunc(want, func(f netip.Prefix) bool { return f.Addr() == a })
	})
	same := slices.Equal(want, h.wanted) && !h.checked.IsZero()
	if same && (len(want) == 0 || time.Since(h.checked) < renewAfter) {
		return nil // nothing has changed, and no lifetime is due for renewal
	}
	all, err := h.links.AddrList(nil, unix.AF_UNSPEC)
	if err != nil {
		return err
	}
	present := map[netip.Addr]bool{}
	var errs []error
	for _, a := range all {
		if !isFloating(a) {
			continue
		}
		present[addrOf(a)] = true
		if !slices.ContainsFunc(want, func(f netip.Prefix) bool { return f.Addr() == addrOf(a) }) {
			errs = append(errs, h.drop(a, "it is not assigned to this node any more"))
		}
	}
	maps.DeleteFunc(h.unverified, func(a netip.Addr, _ time.Time) bool {
		return !slices.ContainsFunc(want, func(f netip.Prefix) bool { return f.Addr() == a })
	})
	for _, f := range want {
		if !slices.Contains(h.wanted, f) {
			h.unverified[f.Addr()] = time.Now()
		}
		errs = append(errs, h.hold(f, all, self, present[f.Addr()], disconnected))
	}
	h.wanted, h.checked = slices.Clone(want), time.Now()
	if err := errors.Join(errs...); err != nil {
		h.checked = time.Time{} // the next call tries again
		return err
	}
	return nil
}

// hold adds an address to its interface or renews its lifetime, and announces it to neighbours. all are the host's
// addresses, present says that f is among them as a floating one, and disconnected that no manager answers.
func (h *Host) hold(f netip.Prefix, all []netlink.Addr, self netip.Addr, present, disconnected bool) error {
	if h.yielded[f.Addr()] || slices.ContainsFunc(all, func(a netlink.Addr) bool { return addrOf(a) == f.Addr() && !isFloating(a) }) {
		return nil // another host has taken it over, or it is a permanent address of this one
	}
	index := interfaceFor(f, all, self)
	dev, err := h.links.LinkByIndex(index)
	if err != nil {
		return fmt.Errorf("floating address %s: no interface of this host is in its subnet: %w", f, err)
	}
	a := link.Address(f)
	a.LinkIndex, a.ValidLft = index, int(lease/time.Second)
	if h.Alone {
		a.ValidLft = int(soleLease / time.Second)
	}
	n := neighbour.On(h.ns, dev.Attrs())
	if disconnected && n.Owner(f.Addr()) != nil {
		h.yielded[f.Addr()] = true
		return h.drop(*a, "no manager answers, and another host has it")
	}
	if err := h.links.AddrReplace(dev, a); err != nil {
		return fmt.Errorf("floating address %s on %s: %w", f, dev.Attrs().Name, err)
	}
	if !present {
		h.log.Info("floating address added", "addr", f, "interface", dev.Attrs().Name)
	}
	if disconnected {
		return nil // do not compete with a node that managers may have chosen since
	}
	if err := n.Announce(f.Addr()); err != nil {
		return fmt.Errorf("floating address %s: announcing it to neighbours: %w", f, err)
	}
	return h.verify(f.Addr(), dev, n)
}

// verify returns an error if another host on the link also has the newly assigned address a. It starts to ask the neighbours
// once the lease of a former holder has ended, and stops when none has a, since waiting for replies delays other changes.
func (h *Host) verify(a netip.Addr, dev netlink.Link, n neighbour.Link) error {
	if since, unverified := h.unverified[a]; !unverified || time.Since(since) < lease {
		return nil
	}
	if mac := n.Owner(a); mac != nil && !h.isProxy(dev, mac, a) {
		return fmt.Errorf("floating address %s: the host with the MAC address %s has it too: remove it there, or choose an unused address", a, mac)
	}
	delete(h.unverified, a)
	return nil
}

// isProxy reports whether mac belongs to a router, and a is not the address of a router. In many clouds, the router replies
// for all addresses, so its reply shows no conflict.
func (h *Host) isProxy(dev netlink.Link, mac net.HardwareAddr, a netip.Addr) bool {
	routes, _ := h.links.RouteList(dev, unix.AF_UNSPEC) // after an error, mac counts as an ordinary host
	neighbours, _ := h.links.NeighList(dev.Attrs().Index, unix.AF_UNSPEC)
	if slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Gw.Equal(a.AsSlice()) }) {
		return false
	}
	return slices.ContainsFunc(neighbours, func(n netlink.Neigh) bool {
		return slices.Equal(n.HardwareAddr, mac) && slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Gw.Equal(n.IP) })
	})
}

func (h *Host) drop(a netlink.Addr, reason string) error {
	dev, err := h.links.LinkByIndex(a.LinkIndex)
	if err == nil {
		err = h.links.AddrDel(dev, &a)
	}
	if err != nil && !link.Missing(err) && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("floating address %s: %w", a.IPNet, err)
	}
	h.log.Info("floating address removed", "addr", a.IPNet, "why", reason)
	return nil
}

// isFloating reports whether an address was added by this package: only those have such a short or such a long lifetime.
func isFloating(a netlink.Addr) bool {
	left := time.Duration(a.ValidLft) * time.Second
	isShort, isLong := 0 < left && left <= lease, soleLease/2 < left && left <= soleLease

	return a.PreferedLft == 0 && (isShort || isLong)
}

func addrOf(a netlink.Addr) netip.Addr {
	ip, _ := netip.AddrFromSlice(a.IP)
	return ip.Unmap()
}

// interfaceFor returns the index of the interface for a floating address: the one whose subnet contains it, with
// the longest prefix, otherwise that of self. It is 0 if there is neither.
func interfaceFor(f netip.Prefix, all []netlink.Addr, self netip.Addr) (index int) {
	longest := -1
	for _, a := range all {
		bits, _ := a.Mask.Size()
		inSubnet := !isFloating(a) && a.Contains(f.Addr().AsSlice())
		if inSubnet && bits > longest || longest < 0 && addrOf(a) == self {
			index = a.LinkIndex
			if inSubnet {
				longest = bits
			}
		}
	}
	return index
}
