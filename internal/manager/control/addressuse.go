package control

import (
	"net/netip"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// inUse returns how many addresses of each subnet are in use, and how many can still be assigned
// automatically. It returns nil for a network without subnets.
func inUse(v store.View, n *cluster.Network) *network.Status {
	subnets := n.Subnets()
	if len(subnets) == 0 || n.Plugin() != "" { // the plugin does not report what is left
		return nil
	}
	out := network.SubnetStatuses{}
	addrs := usedAddresses(v, n)
	for _, sub := range subnets {
		pool := sub.Prefix.Masked()
		if o := n.Spec.IPAMOptions; o != nil {
			for _, c := range o.Configs {
				if c.Subnet == sub.Prefix && c.Range.IsValid() {
					pool = c.Range
				}
			}
		}
		var st network.SubnetStatus
		var inRange uint64
		for a := range addrs {
			if sub.Prefix.Contains(a) {
				st.IPsInUse++
			}
			if pool.Contains(a) {
				inRange++
			}
		}
		st.DynamicIPsAvailable = cluster.FreeAddresses(pool, inRange)
		out[sub.Prefix] = st
	}
	return &network.Status{IPAM: network.IPAMStatus{Subnets: out}}
}

// usedAddresses returns the addresses of a network that are in use or cannot be assigned: those of
// tasks, services, nodes and gateways, reserved ones, and the first and the last of each IPv4
// subnet. The IPv6 address that belongs to an IPv4 address is included.
func usedAddresses(v store.View, n *cluster.Network) map[netip.Addr]bool {
	addrs, subnets := map[netip.Addr]bool{}, n.Subnets()
	add := func(a netip.Addr) {
		for _, a := range []netip.Addr{a, subnets.IPv6For(a)} {
			if a.IsValid() {
				addrs[a] = true
			}
		}
	}
	for _, t := range v.TasksIn(n.ID) {
		for _, at := range t.Networks {
			if at.NetworkID == n.ID && !t.Status.State.Terminal() {
				add(at.Addr)
			}
		}
	}
	for _, s := range v.Services() {
		for _, vip := range s.VIPs {
			if vip.NetworkID == n.ID {
				add(vip.Addr)
			}
		}
	}
	for _, node := range v.Nodes() {
		add(node.Addrs[n.ID])
	}
	for _, a := range n.Reserved {
		add(a)
	}
	for _, sub := range subnets {
		add(sub.Gateway)
		if first := sub.Prefix.Masked().Addr(); first.Is4() {
			add(first)
			add(cluster.Last(sub.Prefix))
		}
	}
	return addrs
}
