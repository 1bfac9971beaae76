package overlay

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/link"
)

// addRemotes adds the kernel's entries for the addresses of other nodes. It returns the addresses
// that an earlier process had entries for, the first time that it is called.
func (d *device) addRemotes(v *view) (inherited map[netip.Addr]netip.AddrPort, err error) {
	if d.remote == nil {
		have, err := d.readRemotes(v)
		if err != nil {
			return nil, err
		}
		if v.net.Encrypted {
			for a := range have {
				have[a] = netip.AddrPort{} // readRemotes does not read the bridge's FDB, so write all entries again
			}
		}
		d.remote, inherited = have, maps.Clone(have)
	}
	for a := range v.remote {
		node := d.destination(v, a)
		if d.remote[a] == node {
			continue
		}
		if err := errors.Join(d.setForward(v, a, node), d.eachNeighbour(v, a, d.links.NeighSet)); err != nil {
			return inherited, fmt.Errorf("network %s: entry %s behind %s: %w", v.net.Name, a, node, err)
		}
		d.remote[a] = node
	}
	return inherited, nil
}

// withGone returns a copy of v in which the addresses are gone that an earlier process had entries for and that no
// task has any more.
func (v *view) withGone(inherited map[netip.Addr]netip.AddrPort) *view {
	known := map[netip.Addr]bool{}
	for _, e := range v.endpoints {
		known[e.Addr] = true
	}
	for _, p := range v.peers {
		known[p.NodeAddr] = true
	}
	for _, a := range v.gone {
		known[a] = true
	}
	w := *v
	w.gone = slices.Clone(v.gone)
	for a := range inherited {
		if !known[a] && v.subnets.Contains(a) {
			w.gone = append(w.gone, a)
		}
	}
	w.gone = w.gone[max(0, len(w.gone)-maxGone):]
	w.rejects = w.rejected()
	return &w
}

// dropRemotes removes the entries for addresses that the view does not have. d may be nil.
func (d *device) dropRemotes(v *view) error {
	if d == nil {
		return nil
	}
	for a, node := range d.remote {
		if _, wanted := v.remote[a]; wanted {
			continue
		}
		err := d.eachNeighbour(v, a, func(n *netlink.Neigh) error {
			return ignoreMissing(d.links.NeighDel(n))
		})
		if err = errors.Join(err, d.removeForward(v, a)); err != nil {
			return fmt.Errorf("network %s: entry %s behind %s: %w", v.net.Name, a, node, err)
		}
		delete(d.remote, a)
	}
	return nil
}

// destination returns where VXLAN sends the frames for an address of another node.
func (d *device) destination(v *view, a netip.Addr) netip.AddrPort {
	switch node := v.remote[a]; {
	case !v.net.Encrypted:
		return node
	case d.esp.reaches(node):
		return espPort(node)
	default:
		return netip.AddrPortFrom(tunnelAddr(v.nodeIDs[a]), node.Port())
	}
}

// setForward has VXLAN send the frames for an address to its destination. In an encrypted network, an entry of
// the bridge selects the VXLAN device.
func (d *device) setForward(v *view, a netip.Addr, to netip.AddrPort) error {
	forward := link.Forward{MAC: link.MACFor(a), To: to}
	if !v.net.Encrypted {
		return d.links.SetForward(d.vxlan, forward)
	}
	index := d.vxlan
	if tunnelNet.Contains(to.Addr()) {
		index, forward.Via = d.inner, d.tunnel
	}
	if index == 0 {
		return nil // the tunnel could not be opened
	}
	return errors.Join(d.links.SetForward(index, forward), d.links.NeighSet(fdbEntry(index, a)))
}

// removeForward removes the entries that setForward made.
func (d *device) removeForward(v *view, a netip.Addr) (err error) {
	for _, index := range d.vxlans() {
		err = errors.Join(err, ignoreMissing(d.links.RemoveForward(index, link.MACFor(a))))
		if v.net.Encrypted {
			err = errors.Join(err, ignoreMissing(d.links.NeighDel(fdbEntry(index, a))))
		}
	}
	return err
}

// setProbed updates the entries by which test packets reach the inner devices of other nodes.
func (d *device) setProbed(v *view) error {
	if d.inner == 0 {
		return nil
	}
	want := map[[6]byte]netip.AddrPort{}
	for _, p := range v.peers {
		if at := v.at(p.DataAddr, p.PortOffset); v.reaches(p.NodeID, at) {
			want[[6]byte(v.deviceMAC(at))] = netip.AddrPortFrom(tunnelAddr(p.NodeID), at.Port())
		}
	}
	for mac, to := range want {
		if d.probed[mac] == to {
			continue
		}
		if err := d.links.SetForward(d.inner, link.Forward{MAC: mac[:], To: to, Via: d.tunnel}); err != nil {
			return err
		}
	}
	for mac := range d.probed {
		if want[mac].IsValid() {
			continue
		}
		if err := ignoreMissing(d.links.RemoveForward(d.inner, mac[:])); err != nil {
			return err
		}
	}
	d.probed = want
	return nil
}

// eachNeighbour calls do for the kernel's other entries of an address: what VXLAN answers to ARP
// and to IPv6's neighbour discovery, and on the ingress network the host's own neighbour.
func (d *device) eachNeighbour(v *view, a netip.Addr, do func(*netlink.Neigh) error) error {
	mac := link.MACFor(a)
	for _, a := range v.inBoth(a) {
		for _, link := range d.neighbourLinks(v) {
			if err := do(&netlink.Neigh{
				LinkIndex: link, Family: familyOf(a), State: netlink.NUD_PERMANENT, HardwareAddr: mac, IP: a.AsSlice(),
			}); err != nil {
				return err
			}
		}
	}
	return nil
}

// readRemotes returns the entries that an earlier process left. An address of which some entries
// are missing has the zero AddrPort, so that they are added or the others removed.
func (d *device) readRemotes(v *view) (map[netip.Addr]netip.AddrPort, error) {
	have := map[netip.Addr]netip.AddrPort{}
	var forwards []link.Forward
	for _, index := range d.vxlans() {
		some, err := d.links.Forwards(index, v.own().Port())
		if err != nil {
			return nil, err
		}
		forwards = append(forwards, some...)
	}
	for _, f := range forwards {
		if f.MAC[0] == 2 && f.MAC[1] == 0x42 { // derived from an IPv4 address; see cluster.MAC
			have[netip.AddrFrom4([4]byte(f.MAC[2:]))] = f.To
		}
	}
	for _, link := range d.neighbourLinks(v) {
		if err := d.readNeighbours(v, link, have); err != nil {
			return nil, err
		}
	}
	return have, nil
}

// neighbourLinks returns the interfaces with neighbour entries for the addresses of other nodes.
func (d *device) neighbourLinks(v *view) []int {
	links := d.vxlans()
	if v.net.Ingress {
		links = append(links, d.bridge)
	}
	return links
}

// readNeighbours adds the addresses that an interface has neighbour entries for. Those without an
// entry in each family get the zero AddrPort.
func (d *device) readNeighbours(v *view, link int, have map[netip.Addr]netip.AddrPort) error {
	present := map[netip.Addr]bool{}
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		if family == unix.AF_INET6 && !v.subnets.IPv6().Is6() {
			continue
		}
		neighs, err := d.links.NeighList(link, family)
		if err != nil {
			return err
		}
		for _, n := range neighs {
			a, ok := netip.AddrFromSlice(n.IP)
			if a = a.Unmap(); ok && n.State&netlink.NUD_PERMANENT != 0 && v.subnets.Contains(a) {
				present[a] = true
			}
		}
	}
	for a := range present {
		if a.Is6() {
			a = v.subnets.IPv4For(a)
		}
		if _, known := have[a]; !known && a.IsValid() {
			have[a] = netip.AddrPort{}
		}
	}
	for a := range have {
		if slices.ContainsFunc(v.inBoth(a), func(a netip.Addr) bool { return !present[a] }) {
			have[a] = netip.AddrPort{}
		}
	}
	return nil
}

func familyOf(a netip.Addr) int {
	if a.Is6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

// fdbEntry returns the bridge FDB entry that forwards an address's MAC to the port with the given index.
func fdbEntry(index int, a netip.Addr) *netlink.Neigh {
	return &netlink.Neigh{LinkIndex: index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_MASTER, State: netlink.NUD_NOARP, HardwareAddr: link.MACFor(a)}
}
