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
	"github.com/skep-dev/skep/internal/node/network/udptunnel"
)

// connect adds the interfaces that lead to other hosts to the bridge: VXLAN, and in an encrypted
// network package udptunnel's. If the kernel encrypts VXLAN, such a network has both.
func (d *device) connect(v *view, br netlink.Link) error {
	if !v.net.Encrypted || d.esp.carries(v) {
		vx, err := d.ensureVXLAN(v, br)
		if err != nil {
			return err
		}
		// VXLAN answers neighbour solicitations only if its interface has IPv6 enabled.
		if err := d.links.RaiseBare(vx, v.subnets.IPv6().Is6()); err != nil {
			return err
		}
		d.vxlan = vx.Attrs().Index
	}
	if !v.net.Encrypted {
		return nil
	}
	if d.vxlan == 0 {
		if err := d.links.Remove(d.names.vxlan); err != nil {
			return err // it would let unencrypted frames in
		}
	}
	tap, err := d.ensureTAP(v, br)
	if err != nil {
		return err
	}
	d.tap = tap.Attrs().Index
	if err := d.links.RaiseBare(tap, v.subnets.IPv6().Is6()); err != nil || d.vxlan == 0 {
		return err
	}
	// The bridge's entries say which of the two leads to an address: see setPort.
	for _, index := range []int{d.vxlan, d.tap} {
		err = errors.Join(err, d.links.LinkSetLearning(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}, false))
	}
	return err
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
		if err := d.mayChange(l); err != nil {
			return nil, err
		}
	}
	b := link.Bridge{Name: name, MTU: d.mtu, MAC: mac, Alias: d.alias}
	if v.net.Ingress && v.net.NodeAddr.IsValid() && !d.hidden {
		b.Addrs = v.places(v.net.NodeAddr)
	}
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
	return l, d.settle(l)
}

// ensureVXLAN finds or makes the VXLAN device; one that differs in what cannot
// be changed is made again.
func (d *device) ensureVXLAN(v *view, br netlink.Link) (netlink.Link, error) {
	name, port := d.names.vxlan, int(v.own().Port())
	var from, to int // of the ports that it sends from; 0: it chooses
	if v.net.Encrypted {
		port = int(espPort(v.own()).Port())
		from, to = port, port+1
	}
	l, err := d.links.LinkByName(name)
	if err == nil {
		if err := d.mayChange(l); err != nil {
			return nil, err
		}
		have, ok := l.(*netlink.Vxlan)
		if ok && have.VxlanId == int(v.net.VNI) && have.Port == port && have.Proxy && !have.Learning &&
			have.SrcAddr.Equal(v.self.addr.AsSlice()) {
			if have.MasterIndex != br.Attrs().Index {
				if err := d.links.LinkSetMaster(l, br); err != nil {
					return nil, err
				}
			}
			return l, d.settle(l)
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
	err = d.links.LinkAdd(&netlink.Vxlan{
		LinkAttrs: attrs, VxlanId: int(v.net.VNI), SrcAddr: v.self.addr.AsSlice(), Port: port, PortLow: from, PortHigh: to, Proxy: true,
	})
	if err != nil {
		return nil, fmt.Errorf("VXLAN %d on UDP port %d: %w", v.net.VNI, port, err)
	}
	if l, err = d.links.LinkByName(name); err != nil {
		return nil, err
	}
	return l, d.settle(l)
}

// ensureTAP finds or makes the interface of package udptunnel in an encrypted network.
func (d *device) ensureTAP(v *view, br netlink.Link) (netlink.Link, error) {
	name := d.names.tap
	if l, err := d.links.LinkByName(name); err == nil {
		if err := d.mayChange(l); err != nil {
			return nil, err
		}
	}
	if err := d.crypt.Device(name, v.net.VNI); err != nil {
		return nil, err
	}
	l, err := d.links.LinkByName(name)
	if err != nil {
		return nil, err
	}
	mac := v.deviceMAC(v.own())
	if l.Attrs().HardwareAddr.String() != mac.String() {
		if err := d.links.LinkSetHardwareAddr(l, mac); err != nil {
			return nil, err
		}
	}
	if l.Attrs().MasterIndex != br.Attrs().Index {
		if err := d.links.LinkSetMaster(l, br); err != nil {
			return nil, err
		}
	}
	return l, d.settle(l)
}

// mayChange refuses an interface of another daemon. Only releases that do not choose a place make
// interfaces with names of another node.
func (d *device) mayChange(l netlink.Link) error {
	if isOverlay(l) && !strings.HasPrefix(l.Attrs().Alias, d.owner) {
		return errs.Conflictf("interface %s belongs to another swarm node in this network namespace: upgrade that node's daemon, which then takes other names", l.Attrs().Name)
	}
	return nil
}

// settle gives an interface its alias and MTU.
func (d *device) settle(l netlink.Link) error {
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

// setAddrs makes these the bridge's only addresses, apart from link-local ones.
func (d *device) setAddrs(br netlink.Link, want []netip.Prefix) error {
	have, err := d.links.AddrList(br, unix.AF_UNSPEC)
	if err != nil {
		return err
	}
	there := map[string]bool{}
	for _, a := range have {
		own := slices.ContainsFunc(want, func(p netip.Prefix) bool { return link.ToIPNet(p).String() == a.IPNet.String() })
		if there[a.IPNet.String()] = own; own || a.IP.IsLinkLocalUnicast() {
			continue
		}
		if err := d.links.AddrDel(br, &a); err != nil {
			return err
		}
	}
	for _, p := range want {
		if there[link.ToIPNet(p).String()] {
			continue
		}
		if err := d.links.AddrAdd(br, link.Address(p)); err != nil {
			return err
		}
	}
	return nil
}

// encrypt passes the network's keys and the locations of other nodes' addresses to package udptunnel. least
// is the smallest path MTU to any node.
func (d *device) encrypt(v *view, least int) error {
	n := udptunnel.Network{
		VNI: v.net.VNI, Keys: v.net.Keys, MTU: min(d.mtu, least-v.overhead()), IPv4For: v.subnets.IPv4For,
		Nodes: map[netip.Addr]netip.AddrPort{}, Devices: map[[6]byte]netip.AddrPort{},
	}
	for a, node := range v.remote {
		if !d.esp.reaches(node) {
			n.Nodes[a] = cryptPort(node)
		}
	}
	for node := range v.nodes {
		n.Devices[[6]byte(v.deviceMAC(node))] = cryptPort(node)
	}
	return d.crypt.Set(n, cryptPort(v.own()))
}
