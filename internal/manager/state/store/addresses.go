package store

import (
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// HostSubnets returns what automatic subnets avoid: the addresses, routes and name servers of the nodes, and of hosts
// that are about to join.
func (v View) HostSubnets() []netip.Prefix {
	hosts := v.Cluster().AvoidedSubnets()
	for _, n := range v.Nodes() {
		hosts = append(hosts, n.HostSubnets...)
	}
	return hosts
}

// StaleAddr reports whether an address was assigned in a network that has since been removed or renumbered.
func (v View) StaleAddr(networkID string, a netip.Addr) bool {
	if !a.IsValid() {
		return false
	}
	n := v.Network(networkID)
	return n == nil || n.PendingDelete || !n.Subnet.Contains(a) && !cluster.Subnets(n.More).Contains(a)
}

// HasStaleAddr reports whether StaleAddr is true of one of a task's addresses.
func (v View) HasStaleAddr(t *cluster.Task) bool {
	return slices.ContainsFunc(t.Networks, func(at cluster.Attachment) bool { return v.StaleAddr(at.NetworkID, at.Addr) })
}

// HasStaleVIP reports whether StaleAddr is true of one of a service's virtual IPs.
func (v View) HasStaleVIP(s *cluster.Service) bool {
	return slices.ContainsFunc(s.VIPs, func(vip cluster.VIP) bool { return v.StaleAddr(vip.NetworkID, vip.Addr) })
}

// IngressID returns the id of the ingress network, or "".
func (v View) IngressID() string {
	if n := v.Ingress(); n != nil {
		return n.ID
	}
	return ""
}
