package allocate

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// pool assigns the IPv4 addresses of one network. It continues after the last assigned address, so
// that a released one is not used again soon. A host without a connection to managers may still be
// using it.
type pool struct {
	subnets       cluster.Subnets
	spans         []span          // ranges for automatic assignment, in order
	reservedAddrs map[uint32]bool // addresses in spans that are reserved
	room          int             // number of addresses for automatic assignment
	size          int             // the same before an IPAM plugin has limited it
	next          uint32          // where the search for a free address continues
	held          map[uint32]int  // number of users; more than one only after an error
	inRange       int             // how many of room are in use
	lastUsed      int64           // creation time of the newest user
}

type span struct{ lo, hi uint32 }

// newPool returns the pool of a network with subnets.
func newPool(n *cluster.Network) *pool {
	p := &pool{subnets: n.Subnets(), held: map[uint32]int{}, reservedAddrs: map[uint32]bool{}}
	for _, sub := range p.subnets {
		if sub.Is6() {
			continue
		}
		lo, hi := bounds(sub.Prefix)
		s := span{lo + 1, hi - 1}
		if r := rangeIn(n.Spec, sub.Prefix); r.IsValid() {
			rlo, rhi := bounds(r)
			s.lo, s.hi = max(s.lo, rlo), min(s.hi, rhi)
		}
		if s.lo <= s.hi {
			p.spans = append(p.spans, s)
			p.room += int(s.hi-s.lo) + 1
		}
	}
	slices.SortFunc(p.spans, func(a, b span) int { return cmp.Compare(a.lo, b.lo) })
	if len(p.spans) > 0 {
		p.next = p.spans[0].lo
	}
	p.size = p.room
	if n.Plugin() != "" {
		p.offer(n.Leased)
	}
	for _, a := range n.Reserved {
		if a = p.four(a); a.IsValid() && p.inAutoRange(number(a)) {
			p.reservedAddrs[number(a)] = true
			p.room--
			p.size--
		}
	}
	for _, sub := range p.subnets {
		// The gateways of the two address families can be at different positions.
		if a := p.four(sub.Gateway); a.IsValid() && !p.holds(a) {
			p.take(a)
		}
	}
	return p
}

// offer limits the pool to the addresses that an IPAM plugin has assigned to the network.
func (p *pool) offer(l *cluster.Leased) {
	p.spans, p.room, p.inRange = nil, 0, 0
	for _, a := range slices.SortedFunc(slices.Values(l.Addrs), netip.Addr.Compare) {
		n := number(a)
		if last := len(p.spans) - 1; last >= 0 && p.spans[last].hi+1 == n {
			p.spans[last].hi = n
		} else {
			p.spans = append(p.spans, span{n, n})
		}
		p.room++
	}
	for n := range p.held {
		if p.inAutoRange(n) {
			p.inRange++
		}
	}
}

// four returns a if it is an IPv4 address. For an IPv6 address it returns the IPv4 address that is paired with it, or
// zero if there is none.
func (p *pool) four(a netip.Addr) netip.Addr {
	if a.Is6() {
		return p.subnets.IPv4For(a)
	}
	return a
}

// bounds returns the first and the last address of an IPv4 prefix.
func bounds(p netip.Prefix) (lo, hi uint32) {
	lo = number(p.Masked().Addr())
	return lo, lo | uint32(1<<(32-p.Bits())-1)
}

func number(a netip.Addr) uint32 {
	b := a.As4()
	return binary.BigEndian.Uint32(b[:])
}

func address(n uint32) netip.Addr {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], n)
	return netip.AddrFrom4(b)
}

// inAutoRange reports whether an address can be assigned automatically.
func (p *pool) inAutoRange(n uint32) bool {
	i, _ := slices.BinarySearchFunc(p.spans, n, func(s span, n uint32) int { return cmp.Compare(s.hi, n) })
	return i < len(p.spans) && p.spans[i].lo <= n && !p.reservedAddrs[n]
}

func (p *pool) take(a netip.Addr) {
	if !a.Is4() {
		return
	}
	n := number(a)
	if p.held[n]++; p.held[n] == 1 && p.inAutoRange(n) {
		p.inRange++
	}
}

// continueAfter makes the search for a free address continue after a, if the object that uses a is the newest so far.
// createdAt is that object's creation time in Unix nanoseconds. Among equally old objects the highest address wins.
func (p *pool) continueAfter(a netip.Addr, createdAt int64) {
	if !a.Is4() || createdAt <= 0 || createdAt < p.lastUsed {
		return
	}
	n := number(a)
	if !p.inAutoRange(n) || createdAt == p.lastUsed && n < p.next {
		return
	}
	p.lastUsed, p.next = createdAt, n+1
}

func (p *pool) free(a netip.Addr) {
	if !a.Is4() {
		return
	}
	n := number(a)
	switch p.held[n] {
	case 0:
		return
	case 1:
		delete(p.held, n)
		if p.inAutoRange(n) {
			p.inRange--
		}
	default:
		p.held[n]--
	}
}

func (p *pool) holds(a netip.Addr) bool { return a.Is4() && p.held[number(a)] > 0 }

// give assigns the next free address. ok is false if there is none.
func (p *pool) give() (a netip.Addr, ok bool) {
	if p.inRange >= p.room {
		return netip.Addr{}, false
	}
	for n := p.nextInSpans(p.next); ; n = p.nextInSpans(n + 1) {
		if p.held[n] == 0 && !p.reservedAddrs[n] {
			p.take(address(n))
			p.next = n + 1
			return address(n), true
		}
	}
}

// nextInSpans returns the first address in spans that is not before n. After the last one it starts
// again.
func (p *pool) nextInSpans(n uint32) uint32 {
	for _, s := range p.spans {
		if n <= s.hi {
			return max(n, s.lo)
		}
	}
	return p.spans[0].lo
}
