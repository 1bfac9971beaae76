package overlay

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// overhead returns the bytes that VXLAN adds to a packet to an address: 14 for the inner Ethernet
// header, 8 for UDP, 8 for VXLAN and 20 or 40 for IP.
func overhead(a netip.Addr) int {
	if a.Is6() {
		return 70
	}
	return 50
}

// device is a network on this host: its bridge, the interfaces that lead to other hosts, and their
// forwarding entries. It belongs to the holder of Overlay.ioLock; mtu is also guarded by Overlay.mu,
// because others read it.
type device struct {
	links *link.Host
	esp   *hostESP
	owner string // begins the aliases of this node's interfaces
	alias string // the alias of this network's interfaces

	names  linkNames
	bridge int // these three are indices of interfaces
	vxlan  int // 0: an encrypted network on a kernel without ESP has none
	inner  int // the VXLAN device in the WireGuard tunnel; 0 if tunnel is 0
	tunnel int // index of the host's WireGuard interface; 0 if the network does not use it
	mtu    int
	hidden bool           // see placement.hides
	addrs  []netip.Prefix // of the bridge
	// remote says where the kernel sends frames for the addresses of other nodes; nil: not known.
	remote map[netip.Addr]netip.AddrPort
	// probed has the inner device's entries for the devices of other nodes, by MAC address; see Probe.
	probed map[[6]byte]netip.AddrPort
}

// indices returns the interfaces that the device has, by name.
func (d *device) indices() map[string]int {
	all := map[string]int{d.names.bridge: d.bridge, d.names.vxlan: d.vxlan, d.names.inner: d.inner}
	maps.DeleteFunc(all, func(_ string, index int) bool { return index == 0 })
	return all
}

// ensureDevice makes or updates a network's interfaces and forwarding entries. Entries that are no longer needed stay
// until reconcile has updated the rules and calls dropRemotes.
func (o *Overlay) ensureDevice(v *view) error {
	if err := checkBuildable(v); err != nil {
		// The other networks do not wait for it. Containers that are attached get this error.
		o.log.Error("network is not built on this node", "network", v.net.ID, "err", err)
		return nil
	}
	if !v.self.addr.IsValid() {
		return errs.Unavailablef("network %s: this node's data path address is not known", v.net.Name)
	}
	if v.net.Encrypted && len(v.net.HostKeys) == 0 {
		return errs.Unavailablef("network %s: no manager has sent its keys yet", v.net.Name)
	}
	o.mu.Lock()
	d := o.devices[v.net.ID]
	o.mu.Unlock()
	mtu, err := o.mtus.network(v)
	if err != nil {
		return fmt.Errorf("network %s: %w", v.net.Name, err)
	}
	if d != nil && d.names != o.place.get().links(v.net.VNI) {
		if err := o.dropDevice(v.net.ID); err != nil {
			return err
		}
		d = nil
	}
	// Make the device if there is none, after a complete set of items (o.sweep), if IPsec has become available, or if the
	// network needs another WireGuard interface than before, or none, or if the node has another address in it.
	if d == nil || o.sweep || d.vxlan == 0 && o.esp.carries(v) || d.tunnel != o.tunnelFor(v) ||
		!slices.Equal(d.addrs, d.wantedAddrs(v)) {
		if d, err = o.makeDevice(v, mtu); err != nil {
			return fmt.Errorf("network %s: %w", v.net.Name, err)
		}
		o.mu.Lock()
		o.devices[v.net.ID] = d
		o.mu.Unlock()
	} else if d.mtu != mtu {
		if err := o.setMTU(v.net.ID, d, mtu); err != nil {
			return fmt.Errorf("network %s: %w", v.net.Name, err)
		}
	}
	inherited, err := d.addRemotes(v)
	if inherited != nil {
		next := v.withGone(inherited)
		o.abandoned.add(next, next.abandonedEarlier())

		o.mu.Lock()
		if o.views[v.net.ID] == v {
			o.views[v.net.ID] = next
		}
		o.mu.Unlock()
	}
	if err != nil {
		return err
	}
	return d.setProbed(v)
}

// checkBuildable returns an error if a network is invalid, so that no attempt to build it can succeed.
func checkBuildable(v *view) error {
	switch most := tunnelMTU - overhead(tunnelNet.Addr()); {
	case v.net.MTU > most && v.net.Encrypted && len(v.peers) > 0 && !v.allHaveIPsec(): // a node without peers needs no tunnel
		return errs.Invalidf("network %s: its MTU %d is more than the %d that WireGuard can carry", v.net.Name, v.net.MTU, most)
	case v.net.VNI == 0 || v.net.VNI >= 1<<24:
		return errs.Invalidf("network %s: VXLAN id %d is out of range", v.net.Name, v.net.VNI)
	case !v.net.Subnet.Addr().Is4():
		return errs.Invalidf("network %s: subnet %s is not IPv4", v.net.Name, v.net.Subnet)
	case v.net.NodeAddr.IsValid() && !v.subnets.Contains(v.net.NodeAddr):
		return errs.Invalidf("network %s: address %s is not of its subnet %s", v.net.Name, v.net.NodeAddr, v.net.Subnet)
	}
	return nil
}

// makeDevice makes a network's interfaces, or takes over those of an earlier process.
func (o *Overlay) makeDevice(v *view, mtu int) (*device, error) {
	d := &device{links: o.links, tunnel: o.tunnelFor(v), esp: o.esp, owner: o.place.alias, alias: o.place.alias + v.net.ID,
		names: o.place.get().links(v.net.VNI), mtu: mtu}
	var err error
	if d.hidden, err = o.place.hides(v); err != nil {
		return nil, err
	}
	d.addrs = d.wantedAddrs(v)
	br, err := d.ensureBridge(v)
	if err != nil {
		return nil, err
	}
	d.bridge = br.Attrs().Index
	if err := d.connect(v, br); err != nil {
		return nil, err
	}
	changed, err := o.links.KeepBridged()
	if err == nil && v.net.Ingress {
		var forwarding []string
		forwarding, err = o.links.Forward(false) // enables IPv4 forwarding
		changed = append(changed, forwarding...)
	}
	if err != nil {
		return nil, err
	}
	if len(changed) > 0 {
		o.log.Info("host settings changed for the overlay", "keys", changed)
	}
	if !v.net.Ingress {
		if err := link.RefuseIPv4(o.ns, br.Attrs().Name); err != nil {
			return nil, err
		}
	}
	if v.net.Ingress && o.cfg.NoRules { // an earlier process with rules may have turned route_localnet on
		if err := link.RouteLoopback(o.ns, false, br.Attrs().Name); err != nil {
			return nil, err
		}
	}
	if len(d.addrs) > 0 {
		if err := addOnLinkRoutes(o.links.Handle, br.Attrs().Index, v, v.net.NodeAddr); err != nil {
			return nil, err
		}
	}
	if err := o.replug(v.net.ID, br, mtu); err != nil {
		return nil, err
	}
	return d, nil
}

// wantedAddrs returns the host's addresses in a network. It has some only in the ingress network.
func (d *device) wantedAddrs(v *view) []netip.Prefix {
	if !v.net.Ingress || !v.net.NodeAddr.IsValid() || d.hidden {
		return nil
	}
	return v.prefixesOf(v.net.NodeAddr)
}

// deviceMAC returns the MAC address of the network's VXLAN device on the node that receives VXLAN at the given address
// and port. Its second byte differs from that of all tasks, and between nodes that share an address.
func (v *view) deviceMAC(node netip.AddrPort) net.HardwareAddr {
	mac := link.MACFor(node.Addr())
	mac[1] += 1 + byte((node.Port()-dataPort(&v.net))/cluster.PortStep)
	return mac
}

// reportSubnetConflict reports a problem if this node cannot serve published ports, because another swarm's
// node in the same network namespace has an ingress network with the same subnet.
func reportSubnetConflict(report *health.Board, views map[string]*view, devices map[string]*device) {
	const about = "published ports of services"
	for id, v := range views {
		if d := devices[id]; d != nil && d.hidden {
			report.Set(health.DataPath, about, fmt.Sprintf("this node does not serve them, because another swarm's node in the same network namespace has an ingress network with the subnet %s too: run 'skep network renumber %s --subnet SUBNET' in one of the swarms", v.net.Subnet, v.net.Name))
			return
		}
	}
	report.Clear(health.DataPath, about)
}

// prefixesOf returns the IPv4 and IPv6 address that go with a, with the prefix lengths of their subnets.
func (v *view) prefixesOf(a netip.Addr) (all []netip.Prefix) {
	for _, a := range v.inBoth(a) {
		all = append(all, netip.PrefixFrom(a, v.subnets.Of(a).Bits()))
	}
	return all
}

// addOnLinkRoutes adds routes to the network's other IPv4 subnets by the interface that has the address a.
func addOnLinkRoutes(h *link.Handle, index int, v *view, a netip.Addr) error {
	for _, sub := range v.subnets {
		if sub.Is6() || sub.Prefix.Contains(a) {
			continue
		}
		r := &netlink.Route{LinkIndex: index, Dst: link.ToIPNet(sub.Prefix), Scope: netlink.SCOPE_LINK, Src: a.AsSlice()}
		if err := h.RouteReplace(r); err != nil {
			return fmt.Errorf("route to %s: %w", sub.Prefix, err)
		}
	}
	return nil
}

// setMTU changes the MTU of the device's interfaces.
func (d *device) setMTU(mtu int) error {
	for _, i := range d.indices() {
		l, err := d.links.LinkByIndex(i)
		if err == nil {
			err = d.links.LinkSetMTU(l, mtu)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setMTU changes a network's MTU on the host and in its containers.
func (o *Overlay) setMTU(networkID string, d *device, mtu int) error {
	o.log.Info("MTU of a network changes", "network", networkID, "from", d.mtu, "to", mtu)
	if err := d.setMTU(mtu); err != nil {
		return err
	}
	for _, sb := range o.sandboxesOf(map[string]bool{networkID: true}) {
		if err := o.setSandboxMTU(sb, networkID, mtu); err != nil {
			return err
		}
	}
	o.mu.Lock()
	d.mtu = mtu
	o.mu.Unlock()
	return nil
}

// complete reports whether all interfaces and addresses of the device are there. d may be nil.
func (d *device) complete() bool {
	if d == nil {
		return false
	}
	for name, index := range d.indices() {
		l, err := d.links.LinkByName(name)
		if err != nil || l.Attrs().Index != index {
			return false
		}
	}
	return d.hasAddrs()
}

// checkHidden marks an ingress network to be made again if a subnet conflict with another swarm's node in this network
// namespace has begun or ended. During a conflict, the host has no address in the network; see placement.hides.
func (o *Overlay) checkHidden(views map[string]*view) error {
	for id, v := range views {
		d := o.devices[id]
		if d == nil {
			continue
		}
		hidden, err := o.place.hides(v)
		if err != nil {
			return err
		}
		if hidden != d.hidden {
			o.log.Info("ingress network: another swarm's node on this host has the same subnet", "network", id, "served", !hidden)
			o.forgetDevice(id)
			o.dirty[id] = true
		}
	}
	return nil
}

// forgetDevice removes a network's device from o.devices and returns it, or nil. The
// interfaces stay. If the network is still wanted, the next Apply or Repair makes the device again.
func (o *Overlay) forgetDevice(networkID string) *device {
	o.mu.Lock()
	defer o.mu.Unlock()
	d := o.devices[networkID]
	delete(o.devices, networkID)
	return d
}

// dropDevice removes the interfaces of a network that is no longer wanted.
func (o *Overlay) dropDevice(networkID string) error {
	d := o.forgetDevice(networkID)
	if d == nil {
		return nil
	}
	return o.deleteLinks(d.names.vxlan, d.names.inner, d.names.bridge)
}

func (o *Overlay) deleteLinks(names ...string) error {
	for _, name := range names {
		if err := o.links.Remove(name); err != nil {
			return err
		}
	}
	return nil
}

// sweepDevices removes interfaces that an earlier process made for networks that are no longer
// wanted, and those of any kind that this one does not make.
func (o *Overlay) sweepDevices(views map[string]*view) error {
	wanted := map[string]bool{o.place.get().tunnel(): o.tunnel.dev != nil}
	for _, v := range views {
		names := o.place.get().links(v.net.VNI)
		wanted[names.bridge], wanted[names.vxlan], wanted[names.inner] = true, true, true
	}
	return o.links.SweepAliased(o.place.alias, wanted)
}
