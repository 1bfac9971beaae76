// Package lease gets the addresses of networks with an IPAM driver from its plugin. It keeps a
// stock of addresses in the state, from which package allocate assigns them. A slow plugin
// therefore only delays tasks that need more addresses than the stock has. The leader runs it and
// calls the plugin on its own host. It only writes Network.Leased.
package lease

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	stockSize    = 16  // addresses to have in stock
	maxRequested = 256 // the most to request before any of them is used
	maxUnused    = 64  // release unused addresses beyond this number
)

// order is what a network needs from its plugin.
type order struct {
	end        bool         // release everything
	begin      bool         // request subnets and the first addresses
	more       int          // number of addresses to request
	fixedAddrs []netip.Addr // particular addresses that users have asked for
	drop       []netip.Addr // unused addresses that must not be assigned any more
	back       []netip.Addr // addresses to release
	keep       []netip.Addr // dropped addresses that were assigned after all, and return to the stock
}

func (o *order) nothing() bool {
	return !o.end && !o.begin && o.more+len(o.fixedAddrs)+len(o.drop)+len(o.back)+len(o.keep) == 0
}

// Plan returns what a network needs from its plugin. rested means that the addresses in Leased.Back were dropped
// longer ago than a pass of the allocator takes, so that it cannot assign them any more and they can be released.
func Plan(v store.View, n *cluster.Network, rested bool) (o order) {
	l := n.Leased
	holders := usedAddresses(v, n)
	switch {
	case n.PendingDelete:
		return order{end: l.HasSubnets() && !inUse(v, n)}
	case !l.HasSubnets():
		return order{begin: true}
	case !n.Subnet.IsValid(): // package allocate reports why
		return o
	}
	var free []netip.Addr
	for _, a := range l.Addrs {
		if !holders[a] {
			free = append(free, a)
		}
	}
	// Something waits for an address and the stock is empty: double the addresses, within the limits.
	if n.AllocErr != "" && len(free) == 0 {
		o.more = min(max(stockSize, len(l.Addrs)), maxRequested)
	}
	if len(free) > maxUnused {
		o.drop = free[stockSize:]
	}
	for _, a := range l.Back {
		switch {
		case holders[a]:
			o.keep = append(o.keep, a)
		case rested:
			o.back = append(o.back, a)
		}
	}
	for _, a := range requestedAddresses(v, n) {
		if _, known := l.Chosen[a]; !known && !slices.Contains(l.Addrs, a) && !slices.Contains(l.Back, a) {
			o.fixedAddrs = append(o.fixedAddrs, a)
		}
	}
	return o
}

// usedAddresses returns the addresses of a network that are in use.
func usedAddresses(v store.View, n *cluster.Network) map[netip.Addr]bool {
	all := map[netip.Addr]bool{}
	for _, t := range v.TasksIn(n.ID) {
		for _, at := range t.Networks {
			if at.NetworkID == n.ID && !t.Status.State.Terminal() {
				all[at.Addr] = true
			}
		}
	}
	for _, s := range v.Services() {
		for _, vip := range s.VIPs {
			if vip.NetworkID == n.ID {
				all[vip.Addr] = true
			}
		}
	}
	for _, node := range v.Nodes() {
		all[node.Addrs[n.ID]] = true
	}
	return all
}

// inUse reports whether a removed network still has tasks.
func inUse(v store.View, n *cluster.Network) bool {
	return slices.ContainsFunc(v.TasksIn(n.ID), func(t *cluster.Task) bool { return !t.Status.State.Terminal() })
}

// requestedAddresses returns the addresses in a network that users have requested.
func requestedAddresses(v store.View, n *cluster.Network) (all []netip.Addr) {
	add := func(a netip.Addr) {
		if a.Is6() {
			a = n.Subnets().IPv4For(a)
		}
		if a.IsValid() && n.Subnets().Contains(a) && !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	for _, t := range v.TasksIn(n.ID) {
		if t.Attach != nil && t.Status.State == cluster.StateNew {
			add(t.Attach.Wanted)
		}
	}
	for _, s := range v.Services() {
		if usesNetwork(s.Spec, n) {
			for _, a := range s.Options().IP {
				add(a)
			}
		}
	}
	return all
}

// usesNetwork reports whether the tasks of a service are in a network.
func usesNetwork(s *swarm.ServiceSpec, n *cluster.Network) bool {
	return n.Spec.Ingress && cluster.IngressPorts(s) || slices.ContainsFunc(s.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
		return at.Target == n.ID || at.Target == n.Spec.Name
	})
}
