package control

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Limits of a network's IPAM configuration.
const (
	maxSubnets  = 16
	maxReserved = 256
)

// ownIPAM is the IPAM driver of networks whose addresses the swarm assigns itself.
const ownIPAM = "default"

// wantsIPv6 reports whether a network has IPv6. If EnableIPv6 is not set, an IPv6 subnet enables it.
func wantsIPv6(r *network.CreateRequest) bool {
	if r.EnableIPv6 != nil {
		return *r.EnableIPv6
	}
	if r.IPAM != nil {
		for _, c := range r.IPAM.Config {
			if c.Subnet.IsValid() && c.Subnet.Addr().Is6() {
				return true
			}
		}
	}
	return false
}

// disablesIPv6 reports whether a request turns IPv6 off, by its field or else by the driver option.
func disablesIPv6(r *network.CreateRequest) bool {
	if r.EnableIPv6 != nil {
		return !*r.EnableIPv6
	}
	on, err := strconv.ParseBool(r.Options["com.docker.network.enable_ipv6"])
	return err == nil && !on
}

// ipamOf validates the IPAM configuration of a new network.
func ipamOf(r *network.CreateRequest) (*swarm.IPAMOptions, error) {
	in := r.IPAM
	if in == nil {
		return nil, nil
	}
	if err := checkLabels(in.Options); err != nil { // only the form is checked: the built-in driver knows only serial allocation, and always uses it
		return nil, err
	}
	if len(in.Driver) > maxNameLen {
		return nil, errs.Invalidf("an IPAM driver with a name of %d bytes", len(in.Driver))
	}
	out := &swarm.IPAMOptions{Driver: swarm.Driver{Name: cmp.Or(in.Driver, ownIPAM), Options: in.Options}}
	var all cluster.Subnets
	auxAddresses := 0
	for _, c := range in.Config {
		auxAddresses += len(c.AuxAddress)
		if !c.Subnet.IsValid() {
			if c.Gateway.IsValid() || c.IPRange.IsValid() || len(c.AuxAddress) > 0 {
				return nil, errs.Invalidf("every ip-range or gateway must have a corresponding subnet")
			}
			continue
		}
		if err := checkSubnet(c); err != nil {
			return nil, err
		}
		sub := cluster.Subnet{Prefix: c.Subnet.Masked(), Gateway: c.Gateway}
		for _, other := range all {
			if !isSizeOnly(other.Prefix) && !isSizeOnly(sub.Prefix) && other.Prefix.Overlaps(sub.Prefix) {
				return nil, errs.Invalidf("the subnets %s and %s overlap", other.Prefix, sub.Prefix)
			}
		}
		all = append(all, sub)
		out.Configs = append(out.Configs, swarm.IPAMConfig{Subnet: sub.Prefix, Range: c.IPRange, Gateway: c.Gateway})
	}
	switch {
	case len(reserved(in)) < auxAddresses:
		return nil, errs.Invalidf("two reserved addresses (--aux-address) have one name")
	case len(in.Options)+len(out.Configs) == 0 && out.Driver.Name == ownIPAM:
		return nil, nil
	}
	return out, checkSubnets(r, all, out.Configs)
}

func checkSubnet(c network.IPAMConfig) error {
	minBits, maxBits := 8, 29
	if c.Subnet.Addr().Is6() {
		minBits, maxBits = 16, 125
	}
	switch a := c.Subnet.Addr(); {
	case isSizeOnly(c.Subnet) && (c.IPRange.IsValid() || c.Gateway.IsValid() || len(c.AuxAddress) > 0):
		return errs.Invalidf("invalid subnet %s: it stands for any of its size, which cannot have a range, a gateway or an auxiliary address", c.Subnet)
	case isSizeOnly(c.Subnet) && c.Subnet.Bits() == 0: // of the default size
		return nil
	case a.Is4In6():
		return errs.Invalidf("the subnet %s is an IPv4-mapped IPv6 address", c.Subnet)
	case c.Subnet.Bits() < minBits || c.Subnet.Bits() > maxBits:
		return errs.Invalidf("the subnet %s must have a prefix of %d to %d bits", c.Subnet, minBits, maxBits)
	case a.IsLoopback() || a.IsMulticast() || a.IsLinkLocalUnicast():
		return errs.Invalidf("the subnet %s cannot be a network's", c.Subnet)
	case c.Gateway.IsValid() && !c.Subnet.Contains(c.Gateway):
		return errs.Invalidf("no matching subnet for gateway %s", c.Gateway)
	case c.IPRange.IsValid() && !within(c.IPRange, c.Subnet):
		return errs.Invalidf("no matching subnet for range %s", c.IPRange)
	case len(c.AuxAddress) > maxReserved:
		return errs.Invalidf("%d reserved addresses (--aux-address) in %s are more than %d", len(c.AuxAddress), c.Subnet, maxReserved)
	}
	for name, a := range c.AuxAddress {
		if !c.Subnet.Contains(a) {
			return errs.Invalidf("no matching subnet for aux-address %s", a)
		}
		if len(name) > maxNameLen {
			return errs.Invalidf("a reserved address has a name of %d bytes", len(name))
		}
	}
	return nil
}

// checkSubnets checks the rules that apply to the subnets of a network together.
func checkSubnets(r *network.CreateRequest, all cluster.Subnets, configs []swarm.IPAMConfig) error {
	if len(all) > maxSubnets {
		return errs.Invalidf("a network of %d subnets: it may have %d", len(all), maxSubnets)
	}
	ipv6Subnets := 0
	for i, sub := range all {
		if !sub.Is6() {
			continue
		}
		if ipv6Subnets++; ipv6Subnets > 1 {
			return errs.Invalidf("a swarm's network can have only one IPv6 subnet, because each IPv6 address is derived from an IPv4 address")
		}
		if disablesIPv6(r) {
			return errs.Invalidf("the subnet %s is an IPv6 subnet, but IPv6 is disabled for the network", sub.Prefix)
		}
		// An IPv6 address has the same offset in its subnet as its IPv4 address.
		inRange := append(cluster.Subnets{}, all...)
		if ipRange := configs[i].Range; ipRange.IsValid() {
			inRange[i].Prefix = ipRange
			if ipRange.Masked().Addr() != sub.Prefix.Addr() {
				return errs.Invalidf("the range %s must begin where its subnet %s does", ipRange, sub.Prefix)
			}
		}
		if !inRange.Fits() {
			return errs.Invalidf("%s is too small: each IPv4 address of the network needs one in it", inRange[i].Prefix)
		}
	}
	return nil
}

// isSizeOnly reports whether a subnet such as 0.0.0.0/24 or ::/64 stands for any free one of its size.
func isSizeOnly(subnet netip.Prefix) bool { return subnet.Addr().IsUnspecified() }

// takeSizes removes the subnets from ipam for which the user gave only a size and returns
// them. The allocator replaces them by free subnets of the swarm's address pools.
func takeSizes(ipam *swarm.IPAMOptions, c *cluster.Cluster) (sizes []netip.Prefix, err error) {
	if ipam == nil {
		return nil, nil
	}
	var configs []swarm.IPAMConfig
	for _, config := range ipam.Configs {
		size := config.Subnet
		if !isSizeOnly(size) {
			configs = append(configs, config)
			continue
		}
		if ipam.Driver.Name != ownIPAM && size.Addr().Is4() {
			return nil, errs.Invalidf("the subnet %s stands for any of its size, which the IPAM driver %s cannot be asked for: leave it out, and the driver chooses one", size, ipam.Driver.Name)
		}
		pools, _ := c.AddressPools(size.Addr().Is6())
		if size.Bits() > 0 && !slices.ContainsFunc(pools, func(p netip.Prefix) bool { return p.Bits() <= size.Bits() }) {
			return nil, errs.Invalidf("the subnet %s is larger than each of the swarm's address pools %v", size, pools)
		}
		sizes = append(sizes, size)
	}
	ipam.Configs = configs
	return sizes, nil
}

func within(p, in netip.Prefix) bool { return p.Bits() >= in.Bits() && in.Contains(p.Addr()) }

// reserved returns the auxiliary addresses of a network by name. They are not assigned automatically.
func reserved(in *network.IPAM) map[string]netip.Addr {
	if in == nil {
		return nil
	}
	var out map[string]netip.Addr
	for _, c := range in.Config {
		for name, a := range c.AuxAddress {
			if out == nil {
				out = map[string]netip.Addr{}
			}
			out[name] = a
		}
	}
	return out
}
