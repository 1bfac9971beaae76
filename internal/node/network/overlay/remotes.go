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
func (d *device) addRemotes(v *view) (had map[netip.Addr]netip.AddrPort, err error) {
	if d.remote == nil {
		have, err := d.readRemotes(v)
		if err != nil {
			return nil, err
		}
		if d.tap != 0 {
			for a := range have {
				have[a] = netip.AddrPort{} // the bridge's entry is not known
			}
		}
		d.remote, had = have, maps.Clone(have)
	}
	for a, node := range v.remote {
		if d.remote[a] == node {
			continue
		}
		if err := errors.Join(d.setForward(a, node), d.eachNeighbour(v, a, d.links.NeighSet), d.setPort(a, node)); err != nil {
			return had, fmt.Errorf("network %s: entry %s behind %s: %w", v.net.Name, a, node, err)
		}
		d.remote[a] = node
	}
	return had, nil
}

// addGone adds addresses to a network's view that an earlier process had entries for and that no
// task has any more.
func (o *Overlay) addGone(v *view, had map[netip.Addr]netip.AddrPort) {
	here := map[netip.Addr]bool{}
	for _, e := range v.endpoints {
		here[e.Addr] = true
	}
	for _, p := range v.peers {
		here[p.NodeAddr] = true
	}
	for _, a := range v.gone {
		here[a] = true
	}
	w := *v
	w.gone = slices.Clone(v.gone)
	for a := range had {
		if !here[a] && v.subnets.Contains(a) {
			w.gone = append(w.gone, a)
		}
	}
	w.gone = w.gone[max(0, len(w.gone)-maxGone):]
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.views[v.net.ID] == v {
		o.views[v.net.ID] = &w
	}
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
		if err = errors.Join(err, d.removeForward(a), d.removePort(a)); err != nil {
			return fmt.Errorf("network %s: entry %s behind %s: %w", v.net.Name, a, node, err)
		}
		delete(d.remote, a)
	}
	return nil
}

// setForward has VXLAN send the frames for an address to its node.
func (d *device) setForward(a netip.Addr, node netip.AddrPort) error {
	if d.vxlan == 0 {
		return nil
	}
	if d.tap != 0 { // an encrypted network
		node = espPort(node)
	}
	return d.links.SetForward(d.vxlan, link.Forward{MAC: link.MACFor(a), To: node})
}

func (d *device) removeForward(a netip.Addr) error {
	if d.vxlan == 0 {
		return nil
	}
	return ignoreMissing(d.links.RemoveForward(d.vxlan, link.MACFor(a)))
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
	if d.vxlan != 0 {
		var err error
		if forwards, err = d.links.Forwards(d.vxlan, v.own().Port()); err != nil {
			return nil, err
		}
	}
	for _, f := range forwards {
		if f.MAC[0] == 2 && f.MAC[1] == 0x42 {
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
func (d *device) neighbourLinks(v *view) (links []int) {
	if d.vxlan != 0 { // without VXLAN the question goes to the other container
		links = append(links, d.vxlan)
	}
	if v.net.Ingress {
		links = append(links, d.bridge)
	}
	return links
}

// readNeighbours adds the addresses that an interface has neighbour entries for. Those without an
// entry in each family get the zero AddrPort.
func (d *device) readNeighbours(v *view, link int, have map[netip.Addr]netip.AddrPort) error {
	there := map[netip.Addr]bool{}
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
				there[a] = true
			}
		}
	}
	for a := range there {
		if a.Is6() {
			a = v.subnets.IPv4For(a)
		}
		if _, known := have[a]; !known && a.IsValid() {
			have[a] = netip.AddrPort{}
		}
	}
	for a := range have {
		if slices.ContainsFunc(v.inBoth(a), func(a netip.Addr) bool { return !there[a] }) {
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

// setPort sets the FDB entry of an address in a bridge that has both a VXLAN device and package udptunnel's
// interface.
func (d *device) setPort(a netip.Addr, node netip.AddrPort) error {
	if d.vxlan == 0 || d.tap == 0 {
		return nil
	}
	index := d.tap
	if d.esp.reaches(node) {
		index = d.vxlan
	}
	return d.links.NeighSet(fdbEntry(index, a))
}

// removePort removes the entry that setPort made.
func (d *device) removePort(a netip.Addr) error {
	if d.vxlan == 0 || d.tap == 0 {
		return nil
	}
	return errors.Join(ignoreMissing(d.links.NeighDel(fdbEntry(d.vxlan, a))), ignoreMissing(d.links.NeighDel(fdbEntry(d.tap, a))))
}

// fdbEntry returns the bridge FDB entry that forwards an address's MAC to the port with the given index.
func fdbEntry(index int, a netip.Addr) *netlink.Neigh {
	return &netlink.Neigh{LinkIndex: index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_MASTER, State: netlink.NUD_NOARP, HardwareAddr: link.MACFor(a)}
}
