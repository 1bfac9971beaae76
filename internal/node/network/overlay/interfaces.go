package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
)

// connect adds the VXLAN devices that lead to other hosts to the bridge. An encrypted network has one for IPsec, one
// in the WireGuard tunnel, both or none.
func (d *device) connect(v *view, br netlink.Link) (err error) {
	var outer, inner *netlink.Vxlan
	switch port := int(v.own().Port()); {
	case !v.net.Encrypted:
		outer = &netlink.Vxlan{SrcAddr: v.self.addr.AsSlice(), Port: port}
	case d.esp.carries(v):
		port += espDistance // PortLow and PortHigh make it the source port too, which the IPsec policies match
		outer = &netlink.Vxlan{SrcAddr: v.self.addr.AsSlice(), Port: port, PortLow: port, PortHigh: port + 1}
	}
	if d.tunnel != 0 {
		inner = &netlink.Vxlan{SrcAddr: tunnelAddr(v.self.node).AsSlice(), Port: int(v.own().Port()), VtepDevIndex: d.tunnel}
	}
	if d.vxlan, err = d.setVXLAN(v, br, d.names.vxlan, outer); err != nil {
		return err
	}
	if d.inner, err = d.setVXLAN(v, br, d.names.inner, inner); err != nil || !v.net.Encrypted {
		return err
	}
	// Turn learning off: static entries of the bridge say which VXLAN device leads to an address; see setForward.
	for _, index := range d.vxlans() {
		err = errors.Join(err, d.links.LinkSetLearning(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}, false))
	}
	return err
}

// vxlans returns the indices of the network's VXLAN devices.
func (d *device) vxlans() []int {
	return slices.DeleteFunc([]int{d.vxlan, d.inner}, func(index int) bool { return index == 0 })
}

// setVXLAN sets up the VXLAN device with a name and returns its index. If want is nil, it removes the device and
// returns 0, because a leftover device could let unencrypted frames in.
func (d *device) setVXLAN(v *view, br netlink.Link, name string, want *netlink.Vxlan) (int, error) {
	if want == nil {
		return 0, d.links.Remove(name)
	}
	l, err := d.ensureVXLAN(v, br, name, want)
	if err != nil {
		return 0, err
	}
	// VXLAN answers neighbour solicitations only if its interface has IPv6 enabled.
	return l.Attrs().Index, d.links.RaiseBare(l, v.subnets.IPv6().Is6())
}

// ensureBridge finds or makes the bridge. That of the ingress network has the node's own address
// and its MAC.
func (d *device) ensureBridge(v *view) (netlink.Link, error) {
	name := d.names.bridge
	// Without a fixed MAC a bridge has that of its lowest port, which changes.
	mac := link.MACFor(v.net.Subnet.Masked().Addr())
	if v.net.NodeAddr.IsValid() {
		mac = link.MACFor(v.net.NodeAddr)
	}
	if l, err := d.links.LinkByName(name); err == nil {
		if err := d.checkOwner(l); err != nil {
			return nil, err
		}
		// Delete before adding: with the first address of a subnet, the kernel also deletes the later ones.
		if err := d.removeOtherAddrs(l); err != nil {
			return nil, err
		}
	}
	b := link.Bridge{Name: name, MTU: d.mtu, MAC: mac, Alias: d.alias, Addrs: d.addrs}
	if _, err := d.links.Bridge(b); err != nil {
		return nil, err
	}
	l, err := d.links.LinkByName(name)
	if err != nil {
		return nil, err
	}
	if l.Attrs().HardwareAddr.String() != mac.String() {
		if err := d.links.LinkSetHardwareAddr(l, mac); err != nil {
			return nil, err
		}
	}
	return l, d.setAliasAndMTU(l)
}

// ensureVXLAN finds or makes a VXLAN device with the address, ports and lower interface of want. One that
// differs in what cannot be changed is made again.
func (d *device) ensureVXLAN(v *view, br netlink.Link, name string, want *netlink.Vxlan) (netlink.Link, error) {
	l, err := d.links.LinkByName(name)
	if err == nil {
		if err := d.checkOwner(l); err != nil {
			return nil, err
		}
		have, ok := l.(*netlink.Vxlan)
		if ok && have.VxlanId == int(v.net.VNI) && have.Port == want.Port && have.Proxy && !have.Learning &&
			have.SrcAddr.Equal(want.SrcAddr) && have.VtepDevIndex == want.VtepDevIndex {
			if have.MasterIndex != br.Attrs().Index {
				if err := d.links.LinkSetMaster(l, br); err != nil {
					return nil, err
				}
			}
			return l, d.setAliasAndMTU(l)
		}
		if err := d.links.LinkDel(l); err != nil {
			return nil, err
		}
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.MasterIndex = name, d.mtu, br.Attrs().Index
	// systemd-udevd replaces a MAC that the kernel chose, and the forwarding entries are lost
	// with it.
	attrs.HardwareAddr = v.deviceMAC(v.own())
	want.LinkAttrs, want.VxlanId, want.Proxy = attrs, int(v.net.VNI), true
	if err := d.links.LinkAdd(want); err != nil {
		return nil, fmt.Errorf("VXLAN %d on UDP port %d: %w", v.net.VNI, want.Port, err)
	}
	if l, err = d.links.LinkByName(name); err != nil {
		return nil, err
	}
	return l, d.setAliasAndMTU(l)
}

// checkOwner returns an error for an interface of another daemon. Daemons avoid such a clash of names; see placement.
func (d *device) checkOwner(l netlink.Link) error {
	if isOverlay(l) && !strings.HasPrefix(l.Attrs().Alias, d.owner) {
		return errs.Conflictf("interface %s belongs to another swarm node in this network namespace", l.Attrs().Name)
	}
	return nil
}

// setAliasAndMTU gives an interface its alias and MTU.
func (d *device) setAliasAndMTU(l netlink.Link) error {
	if l.Attrs().Alias != d.alias {
		if err := d.links.LinkSetAlias(l, d.alias); err != nil {
			return err
		}
	}
	if l.Attrs().MTU != d.mtu {
		return d.links.LinkSetMTU(l, d.mtu)
	}
	return nil
}

// removeOtherAddrs removes the bridge's addresses that are not in d.addrs, apart from link-local ones.
func (d *device) removeOtherAddrs(br netlink.Link) error {
	have, err := d.links.AddrList(br, unix.AF_UNSPEC)
	if err != nil {
		return err
	}
	for _, a := range slices.Backward(have) { // secondary addresses first
		if slices.Contains(d.addrs, link.ToPrefix(a.IPNet)) || a.IP.IsLinkLocalUnicast() {
			continue
		}
		if err := d.links.AddrDel(br, &a); err != nil {
			return err
		}
	}
	return nil
}

// hasAddrs reports whether the bridge has all of d.addrs.
func (d *device) hasAddrs() bool {
	if len(d.addrs) == 0 {
		return true
	}
	have, err := d.links.AddrList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: d.bridge}}, unix.AF_UNSPEC)
	return err == nil && !slices.ContainsFunc(d.addrs, func(want netip.Prefix) bool {
		return !slices.ContainsFunc(have, func(a netlink.Addr) bool { return link.ToPrefix(a.IPNet) == want })
	})
}
