// Package link creates and deletes the interfaces of a host: bridges, and the veth pairs that connect
// containers to them. It marks them with the daemon's owner id and never deletes unmarked ones. The
// packages network and overlay call it.
package link

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// MaxName is how many characters an interface's name may have.
const MaxName = unix.IFNAMSIZ - 1

// Host manages the interfaces of one network namespace. Its methods may be called from several
// goroutines.
type Host struct {
	*Handle
	ns      netns.NsHandle
	mark    Mark
	raw     *nl.SocketHandle // for requests that the netlink package lacks
	removal *keylock.Batcher[string]
	// NoForwarding makes Forward do nothing.
	NoForwarding bool
	needsIPv6    atomic.Bool // Forward was called for IPv6
}

// On returns the Host of ns, which must stay open as long as the Host is used. New interfaces get the
// mark.
func On(ns netns.NsHandle, mark Mark) (*Host, error) {
	h, err := NewHandle(ns)
	if err != nil {
		return nil, err
	}
	raw, err := nl.GetNetlinkSocketAt(ns, netns.None(), unix.NETLINK_ROUTE)
	if err != nil {
		h.Close()
		return nil, err
	}
	l := &Host{Handle: h, ns: ns, mark: mark, raw: &nl.SocketHandle{Socket: raw}}
	l.removal = keylock.NewBatcher(l.removeAll)
	return l, nil
}

// Close closes the netlink sockets. Interfaces stay.
func (l *Host) Close() {
	l.Handle.Close()
	l.raw.Close()
}

// Missing reports whether an error says that an interface, or an entry of one, does not exist.
func Missing(err error) bool {
	return errors.As(err, new(netlink.LinkNotFoundError)) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ESRCH) ||
		errors.Is(err, unix.ENOENT)
}

// Routed returns the subnets in which the host has addresses, and those of its routes except for default
// routes.
func (l *Host) Routed() ([]netip.Prefix, error) {
	var out []netip.Prefix
	routes, err := l.RouteList(nil, unix.AF_UNSPEC)
	if err != nil {
		return nil, err
	}
	for _, r := range routes {
		if p := ToPrefix(r.Dst); p.Bits() > 0 {
			out = append(out, p)
		}
	}
	addrs, err := l.AddrList(nil, unix.AF_UNSPEC)
	for _, a := range addrs {
		out = append(out, ToPrefix(a.IPNet))
	}
	return out, err
}

// Addresses returns the host's own addresses.
func (l *Host) Addresses() (map[netip.Addr]bool, error) {
	addrs, err := l.AddrList(nil, unix.AF_UNSPEC)
	out := map[netip.Addr]bool{}
	for _, a := range addrs {
		out[ToPrefix(a.IPNet).Addr()] = true
	}
	return out, err
}

// Towards returns the source address of the host's packets to an address.
func (l *Host) Towards(to netip.Addr) (netip.Addr, error) {
	routes, err := l.RouteGet(to.AsSlice())
	if err != nil {
		return netip.Addr{}, fmt.Errorf("route to %s: %w", to, err)
	}
	if len(routes) == 0 {
		return netip.Addr{}, nil
	}
	src, _ := netip.AddrFromSlice(routes[0].Src)
	return src.Unmap(), nil
}

// Existing returns the first address of a family that an interface has, without link-local ones of IPv6.
// exists reports whether the interface exists.
func (l *Host) Existing(name string, ipv6 bool) (addr netip.Prefix, exists bool, err error) {
	addrs, err := l.AddressesOf(name, ipv6)
	if Missing(err) {
		return addr, false, nil
	}
	for _, p := range addrs {
		if !ipv6 || !p.Addr().IsLinkLocalUnicast() {
			return p, true, err
		}
	}
	return addr, err == nil, err
}

// AddressesOf returns all addresses of a family that an interface has.
func (l *Host) AddressesOf(name string, ipv6 bool) (all []netip.Prefix, err error) {
	link, err := l.LinkByName(name)
	if err != nil {
		return nil, err
	}
	family := unix.AF_INET
	if ipv6 {
		family = unix.AF_INET6
	}
	addrs, err := l.AddrList(link, family)
	for _, a := range addrs {
		all = append(all, ToPrefix(a.IPNet))
	}
	return all, err
}

// Remove deletes an interface, if it exists.
func (l *Host) Remove(name string) error {
	if err := l.removal.Add(name); err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	return nil
}

// deletingGroup marks interfaces that are deleted together.
const deletingGroup = 0x736b6570

// removeAll deletes interfaces with one request: the kernel holds its configuration lock as long for many
// interfaces as for one.
func (l *Host) removeAll(names []string) error {
	for _, name := range names {
		link, err := l.LinkByName(name)
		if err == nil && len(names) == 1 {
			err = l.LinkDel(link)
		} else if err == nil {
			err = l.LinkSetGroup(link, deletingGroup)
		}
		if err != nil && !Missing(err) {
			return fmt.Errorf("interface %s: %w", name, err)
		}
	}
	if len(names) == 1 {
		return nil
	}
	req := nl.NewNetlinkRequest(unix.RTM_DELLINK, unix.NLM_F_ACK)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: l.raw}
	req.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	req.AddData(nl.NewRtAttr(unix.IFLA_GROUP, nl.Uint32Attr(deletingGroup)))
	if _, err := req.Execute(unix.NETLINK_ROUTE, 0); !Missing(err) {
		return err
	}
	return nil
}

// setting returns the path of an interface's setting below /proc/sys.
func setting(family, ifname, key string) string {
	return "net/" + family + "/conf/" + strings.ReplaceAll(ifname, "/", ".") + "/" + key
}

// disableIPv6Value returns the value of disable_ipv6 for an interface with these addresses.
func disableIPv6Value(addrs []netip.Prefix) string {
	for _, a := range addrs {
		if a.Addr().Is6() {
			return "0"
		}
	}
	return "1"
}

// ipv6Sysctls returns the IPv6 settings of an interface with these addresses. Router advertisements and
// redirects are ignored, because only containers could send them. Duplicate address detection is off: until
// it ends, the host would send no neighbour solicitations, and packets for containers would be lost.
func ipv6Sysctls(ifname string, addrs []netip.Prefix) map[string]string {
	set := map[string]string{setting("ipv6", ifname, "disable_ipv6"): disableIPv6Value(addrs)}
	if disableIPv6Value(addrs) == "0" {
		set[setting("ipv6", ifname, "accept_dad")] = "0"
		set[setting("ipv6", ifname, "accept_ra")] = "0"
		set[setting("ipv6", ifname, "accept_redirects")] = "0"
	}
	return set
}

// RouteLoopback turns the routing of 127.0.0.0/8 by interfaces on or off (route_localnet). Published ports
// at 127.0.0.1 need it. It must be on only while a rule drops packets from outside to 127.0.0.0/8.
func RouteLoopback(ns netns.NsHandle, on bool, names ...string) error {
	value := "0"
	if on {
		value = "1"
	}
	set := map[string]string{}
	for _, name := range names {
		set[setting("ipv4", name, "route_localnet")] = value
	}
	_, err := namespace.SetAll(ns, set)
	return err
}

// RefuseIPv4 keeps the host from accepting and routing packets that arrive at an interface without an address. The
// reverse path filter drops all packets at such an interface, even in its loose mode (rp_filter=2).
func RefuseIPv4(ns netns.NsHandle, name string) error {
	_, err := namespace.SetAll(ns, map[string]string{setting("ipv4", name, "rp_filter"): "2"})
	return err
}

// SealPort keeps the host from accepting packets at a port of a bridge, by disabling IPv6 and as RefuseIPv4 does. Frames
// to link-local multicast addresses such as 01:80:c2:00:00:0e are delivered to the port itself, past the rules of the
// bridge, and a router advertisement among them would change the host's routes.
func (l *Host) SealPort(name string) error {
	_, err := namespace.SetAll(l.ns, map[string]string{setting("ipv6", name, "disable_ipv6"): "1", setting("ipv4", name, "rp_filter"): "2"})
	return err
}

// noBridged are the settings that keep bridged frames out of the IP hooks of netfilter.
var noBridged = map[string]string{
	"net/bridge/bridge-nf-call-iptables":  "0",
	"net/bridge/bridge-nf-call-ip6tables": "0",
	"net/bridge/bridge-nf-call-arptables": "0",
}

// Forward enables IP forwarding for a family and returns the settings that it changed. A host that forwards
// IPv6 ignores router advertisements unless accept_ra is 2, so it would lose its default route.
func (l *Host) Forward(ipv6 bool) (changed []string, err error) {
	if ipv6 {
		l.needsIPv6.Store(true)
	}
	if l.NoForwarding {
		return nil, nil
	}
	if !ipv6 {
		return namespace.SetAll(l.ns, map[string]string{"net/ipv4/ip_forward": "1"})
	}
	err = namespace.Do(l.ns, func() error {
		links, _ := os.ReadDir("/proc/sys/net/ipv6/conf") // none without IPv6
		for _, link := range links {
			key := "net/ipv6/conf/" + link.Name()
			if acceptRA, _ := os.ReadFile("/proc/sys/" + key + "/accept_ra"); strings.TrimSpace(string(acceptRA)) != "1" {
				continue
			}
			if forwarding, _ := os.ReadFile("/proc/sys/" + key + "/forwarding"); strings.TrimSpace(string(forwarding)) == "0" {
				if _, err := namespace.Set(key+"/accept_ra", "2"); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return namespace.SetAll(l.ns, map[string]string{"net/ipv6/conf/all/forwarding": "1"})
}

// ForwardingOff returns the forwarding settings that are needed and disabled. The value is true for that of IPv6.
func (l *Host) ForwardingOff() map[string]bool {
	off := map[string]bool{}
	_ = namespace.Do(l.ns, func() error { // a setting that cannot be read is not known to be disabled
		for key, ipv6 := range map[string]bool{"net.ipv4.ip_forward": false, "net.ipv6.conf.all.forwarding": true} {
			value, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(key, ".", "/"))
			if string(value) == "0\n" && (!ipv6 || l.needsIPv6.Load()) {
				off[key] = ipv6
			}
		}
		return nil
	})
	return off
}

// KeepBridged keeps bridged frames out of the IP hooks and returns the settings that it changed.
func (l *Host) KeepBridged() (changed []string, err error) { return namespace.SetAll(l.ns, noBridged) }

// Address returns an address for netlink. Those of IPv6 are used without duplicate address detection,
// because skep has assigned them.
func Address(p netip.Prefix) *netlink.Addr {
	a := &netlink.Addr{IPNet: ToIPNet(p)}
	if p.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD
	}
	return a
}

// ToIPNet converts an address with its prefix length.
func ToIPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// ToPrefix is the inverse of ToIPNet. It does not mask the address.
func ToPrefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	a, _ := netip.AddrFromSlice(n.IP)
	ones, _ := n.Mask.Size()
	return netip.PrefixFrom(a.Unmap(), ones)
}

// MACFor returns the MAC address of the interface that has an IP address in one of skep's networks.
func MACFor(a netip.Addr) net.HardwareAddr {
	mac := cluster.MAC(a)
	return mac[:]
}
