package link

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// The kinds of interfaces that share an interface of the host.
const (
	Macvlan = "macvlan" // has its own MAC address
	IPvlan  = "ipvlan"  // has the parent's
)

var (
	macvlanModes = map[string]netlink.MacvlanMode{"bridge": netlink.MACVLAN_MODE_BRIDGE, "private": netlink.MACVLAN_MODE_PRIVATE,
		"vepa": netlink.MACVLAN_MODE_VEPA, "passthru": netlink.MACVLAN_MODE_PASSTHRU}
	ipvlanModes = map[string]netlink.IPVlanMode{"l2": netlink.IPVLAN_MODE_L2, "l3": netlink.IPVLAN_MODE_L3, "l3s": netlink.IPVLAN_MODE_L3S}
	ipvlanFlags = map[string]netlink.IPVlanFlag{"bridge": netlink.IPVLAN_FLAG_BRIDGE, "private": netlink.IPVLAN_FLAG_PRIVATE, "vepa": netlink.IPVLAN_FLAG_VEPA}
)

// Modes reports whether a kind of shared interfaces has a mode and, if it has any, a flag.
func Modes(kind, mode, flag string) (hasMode, hasFlag bool) {
	if kind == Macvlan {
		_, hasMode = macvlanModes[mode]
		return hasMode, flag == ""
	}
	_, hasMode = ipvlanModes[mode]
	_, hasFlag = ipvlanFlags[flag]
	return hasMode, hasFlag
}

// Share is a container's interface that shares one of the host's, its parent.
type Share struct {
	Kind, Mode, Flag string
	Parent           string
	Inside           string
	MTU              int              // 0 is the parent's
	MAC              net.HardwareAddr // nil is the parent's, or a random one
	Addrs            []netip.Prefix
}

func (s Share) link(attrs netlink.LinkAttrs) netlink.Link {
	if s.Kind == Macvlan {
		return &netlink.Macvlan{LinkAttrs: attrs, Mode: macvlanModes[s.Mode]}
	}
	return &netlink.IPVlan{LinkAttrs: attrs, Mode: ipvlanModes[s.Mode], Flag: ipvlanFlags[s.Flag]}
}

// Shares reports whether this kernel supports a kind of shared interface. It requests one on the loopback
// interface: the kernel returns another error for that than for an unknown kind.
func (l *Host) Shares(kind string) bool {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.ParentIndex = "skep-probe", 1 // the loopback interface
	probe := Share{Kind: kind, Mode: "bridge"}.link(attrs)
	err := l.LinkAdd(probe)
	if err == nil {
		return l.LinkDel(probe) == nil
	}
	return !errors.Is(err, unix.EOPNOTSUPP)
}

// PlugShared creates a shared interface in the namespace ns.
func (l *Host) PlugShared(s Share, ns netns.NsHandle) error {
	parent, err := l.LinkByName(s.Parent)
	if err != nil {
		return errs.NotFoundf("the requested parent interface %s was not found on the Docker host", s.Parent)
	}
	if parent.Attrs().Flags&net.FlagUp == 0 { // shared interfaces cannot be up without it
		if err := l.LinkSetUp(parent); err != nil {
			return fmt.Errorf("interface %s: %w", s.Parent, err)
		}
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.ParentIndex, attrs.HardwareAddr, attrs.MTU, attrs.Namespace = s.Inside, parent.Attrs().Index, s.MAC, s.MTU, netlink.NsFd(ns)
	err = l.LinkAdd(s.link(attrs))
	if errors.Is(err, unix.EBUSY) {
		return errs.Conflictf("failed to create the %s port: %v: another kind of network, or one in mode passthru, shares the interface %s", s.Kind, err, s.Parent)
	}
	if err != nil {
		return fmt.Errorf("failed to create the %s port: %w", s.Kind, err)
	}
	return configureInside(ns, Pair{Inside: s.Inside, Addrs: s.Addrs})
}

// Unplug deletes an interface in a container's namespace, if it exists.
func Unplug(ns netns.NsHandle, inside string) error {
	return Inside(ns, func(h *Handle) error {
		link, err := h.LinkByName(inside)
		if err == nil {
			err = h.LinkDel(link)
		}
		if Missing(err) {
			return nil
		}
		return err
	})
}

// Parent makes sure that the parent interface of a network exists: one of the host's, a VLAN of one
// (eth0.10), or, if dummy is set, a dummy for an internal network. It reports whether it created the interface.
func (l *Host) Parent(name string, dummy bool) (created bool, err error) {
	if _, err := l.LinkByName(name); !Missing(err) {
		return false, err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	if dummy {
		err := l.bringUpNew(&netlink.Dummy{LinkAttrs: attrs})
		if errors.Is(err, unix.EOPNOTSUPP) { // without the module dummy, use a veth pair
			peer := netlink.NewVeth(attrs)
			peer.PeerName = "dp" + strings.TrimPrefix(name, "dm")
			if err = l.bringUpNew(peer); err == nil {
				err = l.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: peer.PeerName}})
			}
		}
		return err == nil, err
	}
	baseName, tag, ok := strings.Cut(name, ".")
	id, err := strconv.Atoi(tag)
	switch {
	case !ok:
		return false, errs.Invalidf("invalid subinterface vlan name %s, example formatting is eth0.10", name)
	case err != nil:
		return false, errs.Invalidf("unable to parse a valid vlan id from: %s (ex. eth0.10 for vlan 10)", tag)
	case id < 1 || id > 4094:
		return false, errs.Invalidf("vlan id must be between 1-4094, received: %d", id)
	}
	base, err := l.LinkByName(baseName)
	if err != nil {
		return false, errs.Invalidf("-o parent interface was not found on the host: %s", baseName)
	}
	attrs.ParentIndex = base.Attrs().Index
	err = l.bringUpNew(&netlink.Vlan{LinkAttrs: attrs, VlanId: id, VlanProtocol: netlink.VLAN_PROTOCOL_8021Q})
	if errors.Is(err, unix.EOPNOTSUPP) {
		return false, errs.NotImplementedf("failed to create %s vlan link: this kernel has no VLANs (modprobe 8021q)", name)
	}
	return err == nil, err
}

func (l *Host) bringUpNew(link netlink.Link) error {
	err := l.LinkAdd(link)
	if err == nil {
		err = l.LinkSetUp(link)
	}
	if err != nil {
		return fmt.Errorf("interface %s: %w", link.Attrs().Name, err)
	}
	return nil
}
