// Package pool selects free subnets and addresses for the networks of a host. Its functions are pure: the
// caller passes what is in use, which follows from the records of networks and sandboxes.
package pool

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Pool is a range that is divided into subnets with prefixes of Size bits, for networks without a requested
// subnet.
type Pool struct {
	Base netip.Prefix
	Size int
}

// Docker returns Docker's default pools: 172.17.0.0/16 to 172.31.0.0/16, then 192.168.0.0/16 in subnets of /20.
func Docker() []Pool {
	var pools []Pool
	for i := byte(17); i < 32; i++ {
		pools = append(pools, Pool{netip.PrefixFrom(netip.AddrFrom4([4]byte{172, i, 0, 0}), 16), 16})
	}
	return append(pools, Pool{netip.MustParsePrefix("192.168.0.0/16"), 20})
}

// Own returns the default pool for IPv6, which is derived from the host's id, in subnets of /64.
func Own(id string) Pool { return Pool{cluster.UniqueLocal(id), 64} }

// Has reports whether one of the pools is of a family.
func Has(pools []Pool, ipv6 bool) bool {
	return slices.ContainsFunc(pools, func(p Pool) bool { return p.Base.Addr().Is6() == ipv6 })
}

// Sized returns the pools of the family of size that are large enough for a subnet of its prefix length, with Size set
// to that length. If the length is 0, the pools keep their Size.
func Sized(pools []Pool, size netip.Prefix) (out []Pool) {
	for _, p := range pools {
		if p.Base.Addr().Is6() != size.Addr().Is6() {
			continue
		}
		if size.Bits() > 0 {
			p.Size = size.Bits()
		}
		if p.Base.Bits() <= p.Size {
			out = append(out, p)
		}
	}
	return out
}

// Free returns the first subnet of a family in the pools that does not overlap one in use.
func Free(pools []Pool, ipv6 bool, used []netip.Prefix) (netip.Prefix, error) {
	for _, p := range pools {
		if p.Base.Addr().Is6() != ipv6 {
			continue
		}
		if sub := cluster.FreeSubnet(p.Base, p.Size, used); sub.IsValid() {
			return sub, nil
		}
	}
	return netip.Prefix{}, errs.Invalidf("all predefined address pools have been fully subnetted")
}

// Overlaps reports whether one of the prefixes in use overlaps sub.
func Overlaps(sub netip.Prefix, used []netip.Prefix) bool {
	return slices.ContainsFunc(used, sub.Overlaps)
}

// Subnet is a subnet of a network.
type Subnet struct {
	Prefix  netip.Prefix
	Range   netip.Prefix          // of assigned addresses; zero is the whole subnet
	Gateway netip.Addr            // address of the host
	Aux     map[string]netip.Addr // only assigned on request
	Asked   bool                  // requested by a user, who may also request addresses
	Lease   string                // id of the subnet in its IPAM plugin
}

// Pick returns wanted if it is free, or the lowest free address if wanted is zero. If there is none, it
// returns the zero Addr.
func (s Subnet) Pick(taken map[netip.Addr]bool, wanted netip.Addr) (netip.Addr, error) {
	unusable := func(a netip.Addr) bool {
		return taken[a] || slices.Contains(s.reserved(), a)
	}
	if wanted.IsValid() {
		if !s.Prefix.Contains(wanted) {
			return wanted, errs.Invalidf("no configured subnet contains IP address %s", wanted)
		}
		if unusable(wanted) {
			return wanted, errs.Deniedf("Address already in use")
		}
		return wanted, nil
	}
	auxiliary := map[netip.Addr]bool{}
	for _, a := range s.Aux {
		auxiliary[a] = true
	}
	from := s.Prefix
	if s.Range.IsValid() {
		from = s.Range
	}
	for a := from.Masked().Addr(); from.Contains(a); a = a.Next() {
		if !unusable(a) && !auxiliary[a] {
			return a, nil
		}
	}
	return netip.Addr{}, nil
}

// First returns the first address of a subnet that can be assigned.
func First(sub netip.Prefix) netip.Addr { return sub.Masked().Addr().Next() }

// reserved returns the addresses of a subnet that no container can have: the network address, the gateway
// and, for IPv4, the broadcast address. A subnet of two addresses only has the gateway (RFC 3021, RFC
// 6164).
func (s Subnet) reserved() (all []netip.Addr) {
	if s.Gateway.IsValid() {
		all = append(all, s.Gateway)
	}
	if s.Prefix.Addr().BitLen()-s.Prefix.Bits() > 1 {
		all = append(all, s.Prefix.Masked().Addr())
		if s.Prefix.Addr().Is4() {
			all = append(all, cluster.Last(s.Prefix))
		}
	}
	return all
}

// Use returns the number of addresses that are assigned or reserved, and of those that are free, up to the
// limit of 64 bits.
func (s Subnet) Use(taken map[netip.Addr]bool) (used, free uint64) {
	held := map[netip.Addr]bool{}
	for _, a := range slices.Concat(s.reserved(), slices.Collect(maps.Keys(taken)), slices.Collect(maps.Values(s.Aux))) {
		held[a] = s.Prefix.Contains(a)
	}
	from := s.Prefix
	if s.Range.IsValid() {
		from = s.Range
	}
	var inRange uint64
	for a, in := range held {
		if in {
			used++
		}
		if in && from.Contains(a) {
			inRange++
		}
	}
	return used, cluster.FreeAddresses(from, inRange)
}
