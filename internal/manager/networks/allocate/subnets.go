package allocate

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

func prefixes(n *cluster.Network) (all []netip.Prefix) {
	for _, sub := range n.Subnets() {
		all = append(all, sub.Prefix)
	}
	return all
}

// subnets assigns a network its subnets and gateways: first the subnets that its spec names,
// then free ones for the sizes that the user asked for, and one of the default size for each
// address family that the network needs and that has none yet.
func (p *planner) subnets(n *cluster.Network, usedSubnets []netip.Prefix) error {
	ownSubnets := prefixes(n)
	usedSubnets = slices.DeleteFunc(slices.Clone(usedSubnets), func(u netip.Prefix) bool { return slices.Contains(ownSubnets, u) })
	var ipv4, ipv6 cluster.Subnets
	for _, sub := range named(n) {
		switch {
		case slices.ContainsFunc(usedSubnets, sub.Prefix.Overlaps):
			return errs.Conflictf("Pool overlaps with other one on this address space")
		case sub.Is6():
			ipv6 = append(ipv6, sub)
		case sub.Prefix.Bits() > 30:
			return fmt.Errorf("subnet %s is too small", sub.Prefix)
		default:
			ipv4 = append(ipv4, sub)
		}
	}
	sizes := slices.Clone(n.Sizes)
	isRequested := func(is6 bool) bool {
		return slices.ContainsFunc(sizes, func(size netip.Prefix) bool { return size.Addr().Is6() == is6 })
	}
	if len(ipv4) == 0 && n.Subnet.IsValid() {
		ipv4 = cluster.Subnets{{Prefix: n.Subnet}}
	} else if len(ipv4) == 0 && !isRequested(false) {
		sizes = append(sizes, netip.PrefixFrom(netip.IPv4Unspecified(), 0))
	}
	if len(ipv6) == 0 && n.Spec.IPv6Enabled && !isRequested(true) {
		sizes = append(sizes, netip.PrefixFrom(netip.IPv6Unspecified(), 0))
	}
	for _, sub := range slices.Concat(ipv4, ipv6) {
		usedSubnets = append(usedSubnets, sub.Prefix)
	}
	// Each IPv4 address needs an IPv6 address, so a small IPv6 subnet keeps the ingress network at the default size.
	isSmall := func(p netip.Prefix) bool { return p.Bits() > 116 }
	large := n.Spec.Ingress && !isSmall(ipv6.IPv6().Prefix) && !slices.ContainsFunc(sizes, isSmall)
	for _, size := range sizes {
		sub, err := p.freeSubnet(size, large, usedSubnets)
		if err != nil {
			return err
		}
		usedSubnets = append(usedSubnets, sub)
		if sub.Addr().Is6() {
			ipv6 = append(ipv6, cluster.Subnet{Prefix: sub})
		} else {
			ipv4 = append(ipv4, cluster.Subnet{Prefix: sub})
		}
	}
	all := append(ipv4, ipv6...)
	if !all.Fits() {
		return fmt.Errorf("subnet %s is too small: each address of %s needs one in it", ipv6[0].Prefix, ipv4[0].Prefix)
	}
	if err := gateways(all); err != nil {
		return err
	}
	n.Subnet, n.Gateway, n.More = all[0].Prefix, all[0].Gateway, all[1:]
	return nil
}

// named returns the subnets that a network's spec or its IPAM plugin names.
func named(n *cluster.Network) (all cluster.Subnets) {
	if n.Plugin() != "" {
		all = append(all, n.Leased.Subnets...)
	}
	for _, c := range ipamOf(n.Spec) {
		if c.Subnet.IsValid() && (n.Plugin() == "" || c.Subnet.Addr().Is6()) {
			all = append(all, cluster.Subnet{Prefix: c.Subnet.Masked(), Gateway: c.Gateway})
		}
	}
	return all
}

// gateways gives each subnet without a gateway its first address.
func gateways(all cluster.Subnets) error {
	for i := range all {
		sub := &all[i]
		switch {
		case !sub.Gateway.IsValid():
			sub.Gateway = sub.Prefix.Addr().Next()
		case !sub.Prefix.Contains(sub.Gateway):
			return fmt.Errorf("gateway %s is not in subnet %s", sub.Gateway, sub.Prefix)
		}
	}
	return nil
}

// freeSubnet returns a free subnet of the swarm's address pools that has the family and the prefix length of size. If
// that length is 0, the pools' default length is used, or with large that of ingress networks.
func (p *planner) freeSubnet(size netip.Prefix, large bool, usedSubnets []netip.Prefix) (netip.Prefix, error) {
	pools, bits := p.v.Cluster().AddressPools(size.Addr().Is6())
	choose := cluster.ChooseSubnet
	if large && size.Bits() == 0 {
		choose = cluster.ChooseIngressSubnet
	}
	if sub := choose(pools, cmp.Or(size.Bits(), bits), usedSubnets, p.v.HostSubnets()); sub.IsValid() {
		return sub, nil
	}
	family := "IPv4"
	if size.Addr().Is6() {
		family = "IPv6"
	}
	return netip.Prefix{}, fmt.Errorf("could not find an available, non-overlapping %s address pool among the defaults to assign to the network", family)
}
