package cluster

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	// maxHostSubnets limits Node.HostSubnets.
	maxHostSubnets = 512
	// aggregateBits is the longest prefix that does not count as used. Routes such as 10.0.0.0/8 and 0.0.0.0/1 say
	// where a gateway is, not which addresses exist.
	aggregateBits = 8
)

// CleanHostSubnets returns prefixes in the form of Node.HostSubnets: valid, distinct, the widest first and limited
// in number.
func CleanHostSubnets(prefixes []netip.Prefix) (clean []netip.Prefix) {
	for _, p := range prefixes {
		if p.Bits() > aggregateBits {
			clean = append(clean, p.Masked())
		}
	}
	slices.SortFunc(clean, widestFirst)
	clean = slices.Compact(clean)
	return clean[:min(len(clean), maxHostSubnets)]
}

func widestFirst(a, b netip.Prefix) int {
	return cmp.Or(cmp.Compare(a.Bits(), b.Bits()), a.Addr().Compare(b.Addr()))
}

// InPools returns those of a host's subnets that overlap the swarm's address pools. Only they are stored, so that
// a host's other networks cause no writes.
func (c *Cluster) InPools(host []netip.Prefix) []netip.Prefix {
	v4, _ := c.AddressPools(false)
	v6, _ := c.AddressPools(true)
	pools := slices.Concat(v4, v6)
	return CleanHostSubnets(slices.DeleteFunc(slices.Clone(host), func(p netip.Prefix) bool {
		return !slices.ContainsFunc(pools, p.Overlaps)
	}))
}

// AvoidedSubnets returns the subnets of the label skep.avoid-subnets. c may be nil.
func (c *Cluster) AvoidedSubnets() []netip.Prefix {
	if c == nil || c.Spec == nil {
		return nil
	}
	return CleanHostSubnets(labels.Parse(c.Spec.Labels).AvoidSubnets)
}

// searchOrder returns the ranges in which a free subnet is looked for. DefaultPool is not searched from its start,
// where clouds have name servers and subnets that a host reaches by its default route, and so cannot report.
// docs/internals/design/host-networks.md says why 10.236.0.0/15 is first.
func searchOrder(pools []netip.Prefix) []netip.Prefix {
	i := slices.Index(pools, DefaultPool())
	if i < 0 {
		return pools
	}
	prefix := netip.MustParsePrefix
	return slices.Insert(slices.Clone(pools), i, prefix("10.236.0.0/15"), prefix("10.192.0.0/10"), prefix("10.64.0.0/10"))
}

// ChooseSubnet returns a subnet of pools with the given prefix length that overlaps neither used nor the
// subnets of hosts, or the zero Prefix. If the subnets of hosts leave none free, they are disregarded, the widest
// first: a pool may be a part of a host's subnet that is reserved for the swarm.
func ChooseSubnet(pools []netip.Prefix, bits int, used, hosts []netip.Prefix) netip.Prefix {
	return chooseLargest(pools, bits, bits, used, hosts)
}

// ChooseIngressSubnet returns the subnet of a new ingress network, which is large because all services share it. In
// pools that the user chose it has the size of any other, as in Docker, since users count on the next ones being free.
func ChooseIngressSubnet(pools []netip.Prefix, bits int, used, hosts []netip.Prefix) netip.Prefix {
	if slices.Equal(pools, []netip.Prefix{DefaultPool()}) {
		return ChooseLargeSubnet(pools, bits, used, hosts)
	}
	return ChooseSubnet(pools, bits, used, hosts)
}

// ChooseLargeSubnet is like ChooseSubnet, but if bits is DefaultSubnetBits, it prefers a larger subnet: up to a /20, and
// at most a sixteenth of the largest pool.
func ChooseLargeSubnet(pools []netip.Prefix, bits int, used, hosts []netip.Prefix) netip.Prefix {
	minBits := bits
	if bits == DefaultSubnetBits {
		const sixteenthBits = 4 // a prefix that is this much longer has a sixteenth of the addresses
		for _, pool := range pools {
			minBits = min(minBits, max(ingressBits, pool.Bits()+sixteenthBits))
		}
	}
	return chooseLargest(pools, minBits, bits, used, hosts)
}

// chooseLargest implements ChooseSubnet for a range of prefix lengths. It prefers a small subnet to an overlap.
func chooseLargest(pools []netip.Prefix, minBits, maxBits int, used, hosts []netip.Prefix) netip.Prefix {
	pools = searchOrder(pools)
	hosts = slices.Compact(slices.SortedFunc(slices.Values(hosts), widestFirst))
	for {
		taken := slices.Concat(used, hosts)
		for bits := minBits; bits <= maxBits; bits++ {
			for _, pool := range pools {
				if sub := FreeSubnet(pool, bits, taken); sub.IsValid() {
					return sub
				}
			}
		}
		if len(hosts) == 0 {
			return netip.Prefix{}
		}
		widest := hosts[0].Bits()
		hosts = slices.DeleteFunc(hosts, func(p netip.Prefix) bool { return p.Bits() == widest })
	}
}

// Overlap is a subnet of a network and a subnet of a host that have addresses in common.
type Overlap struct{ Network, Host netip.Prefix }

// Overlap returns the first of a host's subnets that overlaps one of s.
func (s Subnets) Overlap(host []netip.Prefix) (Overlap, bool) {
	for _, sub := range s {
		if i := slices.IndexFunc(host, sub.Prefix.Overlaps); i >= 0 {
			return Overlap{sub.Prefix, host[i]}, true
		}
	}
	return Overlap{}, false
}

// UsedSubnets returns the subnets of networks, including removed ones that still have tasks.
func UsedSubnets(networks []*Network) (all []netip.Prefix) {
	for _, n := range networks {
		for _, sub := range n.Subnets() {
			all = append(all, sub.Prefix)
		}
	}
	return all
}
