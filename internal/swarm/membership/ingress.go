package membership

import (
	"net/netip"
	"strings"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// overlayBridge begins the names of the bridges of swarm networks (node/network/overlay).
const overlayBridge = "sk-"

// ingressSubnet returns the subnet that a new swarm's ingress network needs where nodes of other
// swarms share this network namespace: the host can reach only one network with a subnet. It
// returns the zero Prefix if the allocator, which only avoids the host's own subnets (own), would choose the same.
func ingressSubnet(host Host, req api.InitRequest, own ...netip.Prefix) netip.Prefix {
	all, err := host.Interfaces()
	if err != nil {
		return netip.Prefix{}
	}
	var usedSubnets []netip.Prefix
	for _, i := range all {
		if strings.HasPrefix(i.Name, overlayBridge) {
			usedSubnets = append(usedSubnets, i.Subnets...)
		}
	}
	c := cluster.Cluster{Spec: &req.Spec, DefaultAddrPool: req.DefaultAddrPool, SubnetSize: req.SubnetSize}
	pools, bits := c.AddressPools(false) // IPv4
	own = append(c.AvoidedSubnets(), own...)
	sub := cluster.ChooseIngressSubnet(pools, bits, usedSubnets, own)
	if sub != cluster.ChooseIngressSubnet(pools, bits, nil, own) {
		return sub
	}
	return netip.Prefix{}
}
