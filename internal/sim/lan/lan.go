// Package lan connects simulated hosts in memory, on the fake clock of testing/synctest.
package lan

import (
	"cmp"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// connTimeout is how long a connection over a broken link lives before the kernel closes it; see
// clusterport.DialTCP.
const connTimeout = 3 * time.Second

// LAN connects hosts in memory. Packets over a broken link are lost, and connections end when the
// kernel would close them.
type LAN struct {
	mu         sync.Mutex
	listeners  []*listener                  // the oldest first
	hosts      map[netip.Addr]netip.Addr    // the host for each address of a Process
	transports map[netip.Addr]*transport    // by address
	parts      map[netip.Addr]int           // the partition of each host; packets do not cross partitions
	delays     map[netip.Addr]time.Duration // maximum delay of packets from and to each host
	corrupted  map[netip.Addr]bool          // hosts whose links corrupt bytes
	conns      map[*conn]bool
	rng        *rand.Rand
}

// New returns a network without faults.
func New() *LAN {
	return &LAN{
		hosts: map[netip.Addr]netip.Addr{}, transports: map[netip.Addr]*transport{},
		parts: map[netip.Addr]int{nowhere: firstIsolated - 1}, conns: map[*conn]bool{},
		delays: map[netip.Addr]time.Duration{}, corrupted: map[netip.Addr]bool{}, rng: rand.New(rand.NewPCG(1, 1)),
	}
}

// Seed selects the sequence of delays and corrupted bytes.
func (l *LAN) Seed(seed uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rng = rand.New(rand.NewPCG(seed, 1))
}

// Slow delays the packets from and to a host by a random time up to upTo, so that datagrams and
// connections may arrive in another order.
func (l *LAN) Slow(host netip.Addr, upTo time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delays[host] = upTo
}

// Noisy corrupts some of the bytes from and to a host, as if the kernel's checksum had missed it.
func (l *LAN) Noisy(host netip.Addr, yes bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.corrupted[host] = yes
}

// faults returns the delay of a packet and the offset of its corrupted byte, or -1.
func (l *LAN) faults(a, b netip.Addr) (delay time.Duration, corruptAt int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if maxDelay := max(l.delays[a], l.delays[b]); maxDelay > 0 {
		delay = time.Duration(l.rng.Int64N(int64(maxDelay)))
	}
	if (l.corrupted[a] || l.corrupted[b]) && l.rng.IntN(50) == 0 {
		return delay, l.rng.IntN(1 << 16)
	}
	return delay, -1
}

// reaches reports whether packets from a reach b. mu is held.
func (l *LAN) reaches(a, b netip.Addr) bool {
	from, to := l.parts[a], l.parts[b]
	return from == to || from == SendOnly && to == 0 || from == 0 && to == ReceiveOnly
}

// One-way partitions: hosts in SendOnly receive nothing, and hosts in ReceiveOnly cannot send.
const SendOnly, ReceiveOnly = -1, -2

// Move moves hosts to a partition; 0 is the main one. Connections that this cuts end after their timeout, unless
// their link is restored by then.
func (l *LAN) Move(part int, hosts ...netip.Addr) {
	l.mu.Lock()
	for _, h := range hosts {
		l.parts[h] = part
	}
	var cut []*conn
	for c := range l.conns {
		if !l.reaches(c.local.host, c.remote.host) {
			cut = append(cut, c)
		}
	}
	l.mu.Unlock()
	l.wake()
	for _, c := range cut {
		time.AfterFunc(cmp.Or(c.userTimeout, connTimeout), c.expire)
	}
}

// wake lets blocked readers check their connections again, because a link may have been restored.
func (l *LAN) wake() {
	l.mu.Lock()
	all := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range all {
		c.in.change(func() {}) // changes nothing, but wakes the readers
	}
}

// Stopped closes the connections and listeners of a host whose daemon has ended, but not those of a Process. Connected
// hosts notice it at once.
func (l *LAN) Stopped(host netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		notices := c.remote.isDaemonOf(host) && l.reaches(host, c.local.host) && c.local.process == nil
		if c.local.isDaemonOf(host) || notices {
			go c.Close()
		}
	}
	for _, li := range l.listeners {
		if li.host == host && li.process == nil {
			go li.Close()
		}
	}
}

// answers reports whether a host's kernel responds; see gossip.HostAnswers.
func (l *LAN) answers(from, host netip.Addr) bool {
	l.mu.Lock()
	reachable := l.reaches(from, host)
	l.mu.Unlock()
	if reachable {
		return true
	}
	time.Sleep(500 * time.Millisecond)
	return false
}

// transport is a host's memberlist.Transport.
type transport struct {
	lan     *LAN
	addr    netip.AddrPort
	packets chan *memberlist.Packet
	streams chan net.Conn
}

// transportOf returns the transport at an address, which stays the same when the host's daemon restarts.
func (l *LAN) transportOf(addr netip.AddrPort) *transport {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.transports[addr.Addr()] == nil {
		l.transports[addr.Addr()] = &transport{
			lan: l, addr: addr, packets: make(chan *memberlist.Packet, 256), streams: make(chan net.Conn, 16),
		}
	}
	return l.transports[addr.Addr()]
}

func (r *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return r.addr.Addr().AsSlice(), int(r.addr.Port()), nil
}

// to returns the transport at an address, or nil if packets do not reach it.
func (r *transport) to(addr string) *transport {
	ap, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil
	}
	r.lan.mu.Lock()
	defer r.lan.mu.Unlock()
	if !r.lan.reaches(r.addr.Addr(), ap.Addr()) {
		return nil
	}
	return r.lan.transports[ap.Addr()]
}

func (r *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	now := time.Now()
	if to := r.to(addr); to != nil {
		p := &memberlist.Packet{Buf: slices.Clone(b), From: net.UDPAddrFromAddrPort(r.addr)}
		delay, corruptAt := r.lan.faults(r.addr.Addr(), to.addr.Addr())
		if corruptAt >= 0 && len(b) > 0 {
			p.Buf[corruptAt%len(b)] ^= 0x10
		}
		deliver := func() {
			p.Timestamp = time.Now()
			select {
			case to.packets <- p:
			default: // datagrams may get lost
			}
		}
		if delay == 0 {
			deliver()
		} else {
			time.AfterFunc(delay, deliver)
		}
	}
	return now, nil
}

func (r *transport) PacketCh() <-chan *memberlist.Packet { return r.packets }
func (r *transport) StreamCh() <-chan net.Conn           { return r.streams }

func (r *transport) DialTimeout(addr string, d time.Duration) (net.Conn, error) {
	to := r.to(addr)
	if to == nil || to.to(r.addr.String()) == nil {
		time.Sleep(d)
		return nil, os.ErrDeadlineExceeded
	}
	near, far := r.lan.pair(endAt(r.addr), endAt(to.addr), 0)
	select {
	case to.streams <- far:
		return near, nil
	default:
		return nil, errors.Join(near.Close(), syscall.ECONNREFUSED)
	}
}
