package proxy

import (
	"crypto/sha256"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/specs/route"
)

// address returns the address that a strategy chooses. If there is none, it returns the zero address, which no
// network contains.
func (x *exchange) address(s *route.IPStrategy) netip.Addr {
	addr := x.Client
	if s.Peer {
		addr = x.Listed()
	} else if s.Forwarded() {
		addr = forwardedAddress(x.ForwardedFor, s)
	}
	if s.IPv6Subnet > 0 && addr.Is6() {
		return netip.PrefixFrom(addr, s.IPv6Subnet).Masked().Addr()
	}
	return addr
}

// forwardedAddress returns the entry of X-Forwarded-For at s.Depth from the right, or without a depth the last one
// outside s.Excluded.
func forwardedAddress(lines []string, s *route.IPStrategy) netip.Addr {
	hops := strings.Split(strings.Join(lines, ","), ",")
	for i, hop := range slices.Backward(hops) {
		if addr := parseHop(hop); len(hops)-i == s.Depth || s.Depth == 0 && !contains(s.Excluded, addr) {
			return addr
		}
	}
	return netip.Addr{}
}

// group returns the key by which a limit counts the request: an address, or the hash of a host name or header value in
// the form of an IPv6 address. A request that lacks what the criterion asks for is counted under its client's address.
// inbound.Host reduces an IPv6 address to its /64.
func (x *exchange) group(by *route.Criterion) netip.Addr {
	text := ""
	if by.Host {
		text = x.Hostname
	} else if by.Header != "" {
		text = x.Header.Get(by.Header)
	}
	if text != "" {
		sum := sha256.Sum256([]byte(text))
		return netip.AddrFrom16([16]byte(sum[:]))
	}
	switch addr := x.address(&by.Strategy); {
	case !addr.IsValid():
		return inbound.Host(x.Client)
	case by.Strategy.IPv6Subnet > 0: // address has already masked an IPv6 address to the configured length
		return addr
	default:
		return inbound.Host(addr)
	}
}

// inFlightLimiter counts the open requests of each group.
type inFlightLimiter struct {
	limit *route.InFlightLimit

	mu   sync.Mutex
	open map[netip.Addr]int
}

func (l *inFlightLimiter) check(x *exchange) {
	group := x.group(&l.limit.By)
	x.releases = append(x.releases, func() { l.add(group, -1) })
	if l.add(group, 1) > l.limit.Amount {
		x.fail(http.StatusTooManyRequests)
	}
}

// add adds n to the open requests of a group, and returns the new number.
func (l *inFlightLimiter) add(group netip.Addr, n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open[group] += n; l.open[group] == 0 {
		delete(l.open, group)
	}
	return l.open[group]
}

// maxClients is the size of a generation of a rateLimiter.
const maxClients = 1 << 15

// rateLimiter keeps, for each client, the time at which its token bucket is full again. To bound its memory it
// forgets clients that it has not seen for two generations.
type rateLimiter struct {
	limit *route.RateLimit
	epoch time.Time

	mu                sync.Mutex
	current, previous map[netip.Addr]float64 // seconds since epoch
}

func (l *rateLimiter) check(x *exchange) {
	if wait := l.take(x.group(&l.limit.By), x.began); wait > 0 {
		x.w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait))))
		x.fail(http.StatusTooManyRequests)
	}
}

// take takes a token. If there is none, it returns the seconds until the next one.
func (l *rateLimiter) take(client netip.Addr, at time.Time) (wait float64) {
	now, interval := at.Sub(l.epoch).Seconds(), 1/l.limit.PerSecond
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == nil || len(l.current) == maxClients {
		l.previous, l.current = l.current, map[netip.Addr]float64{}
	}
	fullAt, known := l.current[client]
	if !known {
		fullAt, known = l.previous[client]
	}
	if !known || fullAt < now {
		fullAt = now
	}
	const rounding = 1e-6 // seconds of floating-point error that do not count as a wait
	if wait = fullAt - now - float64(l.limit.Burst-1)*interval; wait < rounding {
		fullAt, wait = fullAt+interval, 0
	}
	l.current[client] = fullAt
	return wait
}
