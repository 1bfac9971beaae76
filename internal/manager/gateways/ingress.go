package gateways

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Unattached returns the number of tasks of a service that must be replaced before a gateway can reach them.
func Unattached(v store.View, s *cluster.Service, ingress *cluster.Network) (n int) {
	if ingress == nil || !v.Routable(s.Spec) {
		return 0
	}
	for _, t := range v.TasksOf(s.ID) {
		if t.Active() && t.Lacks(ingress.ID) {
			n++
		}
	}
	return n
}

// Addresses returns the number of addresses that nodes, services and tasks can have in a network, and how many
// they have.
func Addresses(v store.View, n *cluster.Network) (all, used int) {
	for _, s := range n.Subnets() {
		if !s.Is6() {
			all += 1<<(32-s.Prefix.Bits()) - 3 // network, gateway and broadcast
		}
	}
	for _, node := range v.Nodes() {
		if node.Addrs[n.ID].IsValid() {
			used++
		}
	}
	for _, s := range v.Services() {
		if slices.ContainsFunc(s.VIPs, func(vip cluster.VIP) bool { return vip.NetworkID == n.ID && vip.Addr.IsValid() }) {
			used++
		}
	}
	for _, t := range v.TasksIn(n.ID) {
		if !t.Status.State.Terminal() {
			used++
		}
	}
	return all, used
}
