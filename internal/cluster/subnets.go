package cluster

import (
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"
)

// Subnet is a subnet of a network.
type Subnet struct {
	Prefix  netip.Prefix
	Gateway netip.Addr
}

// Subnets are the subnets of a network: one or more of IPv4, and at most one of IPv6. An endpoint's
// MAC and its IPv6 address follow from its IPv4 address, so only that one is allocated: the IPv6
// address has the same offset in its subnet.
type Subnets []Subnet

// Of returns the subnet that contains an address, or the zero Prefix.
func (s Subnets) Of(a netip.Addr) netip.Prefix {
	for _, sub := range s {
		if sub.Prefix.Contains(a) {
			return sub.Prefix
		}
	}
	return netip.Prefix{}
}

// Contains reports whether one of the subnets contains an address.
func (s Subnets) Contains(a netip.Addr) bool { return s.Of(a).IsValid() }

// IPv6 returns the IPv6 subnet, or the zero Subnet.
func (s Subnets) IPv6() Subnet {
	for _, sub := range s {
		if sub.Is6() {
			return sub
		}
	}
	return Subnet{}
}

// Is6 reports whether it is an IPv6 subnet.
func (s Subnet) Is6() bool { return s.Prefix.IsValid() && s.Prefix.Addr().Is6() }

// size returns the number of addresses of an IPv4 subnet.
func (s Subnet) size() uint64 { return 1 << (32 - s.Prefix.Bits()) }

// Fits reports whether the IPv6 subnet has an address for each IPv4 address.
func (s Subnets) Fits() bool {
	var total uint64
	for _, sub := range s {
		if !sub.Is6() {
			total += sub.size()
		}
	}
	six := s.IPv6()
	hostBits := 128 - six.Prefix.Bits()
	return !six.Prefix.IsValid() || hostBits >= 64 || total <= 1<<hostBits
}

// IPv6For returns the IPv6 address that belongs to an IPv4 address. If the network has no IPv6, it
// returns the zero Addr.
func (s Subnets) IPv6For(a netip.Addr) netip.Addr {
	six := s.IPv6()
	if !six.Prefix.IsValid() || !a.Is4() {
		return netip.Addr{}
	}
	var precedingAddrs uint64
	for _, sub := range s {
		if sub.Is6() {
			continue
		}
		if sub.Prefix.Contains(a) {
			b := six.Prefix.Masked().Addr().As16()
			low := binary.BigEndian.Uint64(b[8:]) + precedingAddrs + uint64(ipv4Number(a)-ipv4Number(sub.Prefix.Masked().Addr()))
			binary.BigEndian.PutUint64(b[8:], low)
			return netip.AddrFrom16(b)
		}
		precedingAddrs += sub.size()
	}
	return netip.Addr{}
}

// IPv4For returns the IPv4 address that belongs to an IPv6 address, or the zero Addr.
func (s Subnets) IPv4For(a netip.Addr) netip.Addr {
	six := s.IPv6()
	if !six.Prefix.IsValid() || !six.Prefix.Contains(a) {
		return netip.Addr{}
	}
	base, b := six.Prefix.Masked().Addr().As16(), a.As16()
	if [8]byte(base[:8]) != [8]byte(b[:8]) { // IPv6For sets only the lower 64 bits
		return netip.Addr{}
	}
	offset := binary.BigEndian.Uint64(b[8:]) - binary.BigEndian.Uint64(base[8:])
	for _, sub := range s {
		switch {
		case sub.Is6():
		case offset < sub.size():
			var out [4]byte
			binary.BigEndian.PutUint32(out[:], ipv4Number(sub.Prefix.Masked().Addr())+uint32(offset))
			return netip.AddrFrom4(out)
		default:
			offset -= sub.size()
		}
	}
	return netip.Addr{}
}

// DefaultPool returns the range of IPv4 that a swarm's subnets are cut from if it was created
// without --default-addr-pool.
func DefaultPool() netip.Prefix { return netip.PrefixFrom(netip.AddrFrom4([4]byte{10}), 8) }

// The default prefix lengths of a swarm's subnets.
const (
	DefaultSubnetBits  = 24
	defaultSubnetBits6 = 64
	ingressBits        = 20
)

// AddressPools returns the ranges that the swarm's subnets are cut from, and the default length of a subnet's prefix.
// They are of IPv6 if ipv6 is set, and otherwise of IPv4. c may be nil.
func (c *Cluster) AddressPools(ipv6 bool) (pools []netip.Prefix, bits int) {
	if c != nil {
		for _, pool := range c.DefaultAddrPool {
			if pool.Addr().Is6() == ipv6 {
				pools = append(pools, pool)
			}
		}
	}
	switch {
	case ipv6 && len(pools) == 0 && c != nil:
		return []netip.Prefix{UniqueLocal(c.ID)}, defaultSubnetBits6
	case ipv6:
		return pools, defaultSubnetBits6
	case len(pools) == 0:
		pools = []netip.Prefix{DefaultPool()}
	}
	if c != nil && c.SubnetSize != 0 {
		return pools, int(c.SubnetSize)
	}
	return pools, DefaultSubnetBits
}

// FreeSubnet returns the first subnet of pool with the given prefix length that overlaps no
// prefix in use. If there is none, it returns the zero Prefix.
func FreeSubnet(pool netip.Prefix, bits int, used []netip.Prefix) netip.Prefix {
	if bits < pool.Bits() {
		return netip.Prefix{}
	}
	for at := pool.Masked().Addr(); pool.Contains(at); {
		sub := netip.PrefixFrom(at, bits)
		next := sub
		for _, u := range used { // continue after the largest prefix that overlaps sub
			if u.Overlaps(sub) && u.Bits() < next.Bits() {
				next = u
			}
		}
		if next == sub && !slices.ContainsFunc(used, sub.Overlaps) {
			return sub
		}
		at = Last(next).Next()
	}
	return netip.Prefix{}
}

// UniqueLocal returns the default IPv6 range of a swarm or a host (RFC 4193). It is derived from its
// id, so that ranges behind the same router rarely collide.
func UniqueLocal(id string) netip.Prefix {
	sum := sha256.Sum256([]byte(id))
	b := [16]byte{0xfd}
	copy(b[1:6], sum[:])
	return netip.PrefixFrom(netip.AddrFrom16(b), 48)
}

// Last returns the last address of a prefix.
func Last(p netip.Prefix) netip.Addr {
	b := p.Masked().Addr().AsSlice()
	for i := p.Bits(); i < 8*len(b); i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

// MAC returns the MAC address for an address in an overlay network: 02:42 and the four bytes of
// the address. Nodes therefore need no ARP requests, and the MAC of a node in the ingress network
// contains its address.
func MAC(a netip.Addr) [6]byte {
	b := a.AsSlice()
	return [6]byte(append([]byte{0x02, 0x42}, b[len(b)-4:]...))
}

func ipv4Number(a netip.Addr) uint32 {
	b := a.As4()
	return binary.BigEndian.Uint32(b[:])
}

// Subnets returns the subnets of the network. Before the allocation, there are none.
func (n *Network) Subnets() Subnets { return JoinSubnets(n.Subnet, n.Gateway, n.More) }

// JoinSubnets returns the first subnet of a network followed by the others, or nil if first is zero.
func JoinSubnets(first netip.Prefix, gateway netip.Addr, more []Subnet) Subnets {
	if !first.IsValid() {
		return nil
	}
	return append(Subnets{{first, gateway}}, more...)
}
