// Package hostport reserves ports of the host, with a listening socket for each, so that other programs
// get "address already in use". Other packages decide where a port leads.
package hostport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Key is a port of this host at an address. 0.0.0.0 and :: stand for all addresses of their family.
type Key struct {
	Addr  netip.Addr
	Proto uint8 // IPPROTO_…
	Port  uint16
}

func (k Key) String() string { return fmt.Sprintf("%d/%s", k.Port, protocolName(k.Proto)) }

// at returns the same port at another address.
func (k Key) at(addr netip.Addr) Key {
	k.Addr = addr
	return k
}

// Meets reports whether two keys conflict: a port at all addresses conflicts with the same port at a single
// one.
func (k Key) Meets(l Key) bool {
	return k.Proto == l.Proto && k.Port == l.Port && k.Addr.Is4() == l.Addr.Is4() &&
		(k.Addr == l.Addr || k.Addr.IsUnspecified() || l.Addr.IsUnspecified())
}

// Protocols maps Docker's names of the transport protocols to their numbers.
var Protocols = map[string]uint8{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP, "sctp": unix.IPPROTO_SCTP}

func protocolName(proto uint8) string {
	for name, p := range Protocols {
		if p == proto {
			return name
		}
	}
	return fmt.Sprint(proto)
}

// Table holds a listening socket for every published port, so that no other program can bind the port.
// Most sockets receive nothing, because firewall rules redirect the packets first. A relay accepts the
// connections that rules cannot redirect: those from ::1, and all of them if the rules are disabled.
type Table struct {
	ns      netns.NsHandle
	target  TargetFunc
	noRules bool

	mu    sync.Mutex
	owner map[Key]string
	addrs map[Key][]netip.Addr // the addresses in owner, by their key without an address
	held  map[Key]io.Closer
}

// TargetFunc returns the target of a port for a client, or false if the client is refused.
type TargetFunc func(at Key, client netip.Addr) (netip.AddrPort, bool)

// New returns the table of the host's network namespace ns. Relays connect to the targets that target returns.
func New(ns netns.NsHandle, noRules bool, target TargetFunc) *Table {
	return &Table{ns: ns, noRules: noRules, target: target, owner: map[Key]string{}, addrs: map[Key][]netip.Addr{}, held: map[Key]io.Closer{}}
}

// HasIPv6 reports whether a namespace has IPv6.
func HasIPv6(ns netns.NsHandle) bool {
	return namespace.Do(ns, func() error {
		sock, err := Key{Addr: netip.IPv6Loopback(), Proto: unix.IPPROTO_TCP}.listen()
		if err != nil {
			return err
		}
		return sock.Close()
	}) == nil
}

// Taken is the error for a port that another owner of this table holds.
type Taken struct{ Owner string }

func (e Taken) Error() string { return "port is held by " + e.Owner }

// Hold binds a port for an owner. The error is Taken or a unix.Errno.
func (t *Table) Hold(owner string, key Key) error {
	// A table without a TargetFunc has no relays. If there are firewall rules, they redirect all IPv4 connections, so
	// these need no relay either.
	if t.target == nil || !t.noRules && !key.Addr.Is6() {
		return t.HoldFor(owner, key, nil)
	}
	return t.HoldFor(owner, key, t.target)
}

// HoldFor is Hold with a relay to the targets that to returns. If to is nil, there is no relay.
func (t *Table) HoldFor(owner string, key Key, to TargetFunc) error {
	if to == nil {
		return t.hold(owner, key, nil)
	}
	return t.hold(owner, key, &relay{ns: t.ns, target: func(client netip.Addr) (netip.AddrPort, bool) { return to(key, client) }})
}

// HoldEach binds a TCP port with a relay that calls onward for each connection. If onward returns false, the
// connection is refused.
func (t *Table) HoldEach(owner string, key Key, onward func(*net.TCPConn) (Onward, bool)) error {
	return t.hold(owner, key, &relay{ns: t.ns, each: onward})
}

// hold binds a port for an owner and serves its socket with r, which may be nil.
func (t *Table) hold(owner string, key Key, r *relay) error {
	if other, free := t.claim(owner, key); !free {
		return Taken{other}
	}
	var sock io.Closer
	err := namespace.Do(t.ns, func() (err error) {
		sock, err = key.listen()
		return err
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.unclaim(key)
		var errno unix.Errno
		if errors.As(err, &errno) {
			return errno
		}
		return err
	}
	t.held[key] = sock
	if r != nil {
		go r.run(sock)
	} else if l, is := sock.(*net.TCPListener); is {
		go resetEarly(l)
	}
	return nil
}

// earlyTime is longer than it takes to write the rules of a port, and to complete the handshakes that began before.
const earlyTime = 10 * time.Second

// resetEarly resets the connections that reach a socket before the rules redirect its port. Otherwise they would wait
// in its queue forever.
func resetEarly(l *net.TCPListener) {
	l.SetDeadline(time.Now().Add(earlyTime)) // if it fails, so does AcceptTCP
	for c, err := l.AcceptTCP(); err == nil; c, err = l.AcceptTCP() {
		c.SetLinger(0) // makes Close send a reset
		c.Close()
	}
}

// claim records the owner of a port. If a conflicting port is held, it returns that port's owner and false.
func (t *Table) claim(owner string, key Key) (other string, free bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	port := key.at(netip.Addr{})
	for _, addr := range t.addrs[port] {
		if k := key.at(addr); k.Meets(key) {
			return t.owner[k], false
		}
	}

	t.owner[key] = owner
	t.addrs[port] = append(t.addrs[port], key.Addr)

	return owner, true
}

// unclaim undoes claim. t.mu must be held.
func (t *Table) unclaim(key Key) {
	delete(t.owner, key)

	port := key.at(netip.Addr{})
	t.addrs[port] = slices.DeleteFunc(t.addrs[port], func(a netip.Addr) bool { return a == key.Addr })
	if len(t.addrs[port]) == 0 {
		delete(t.addrs, port)
	}
}

// spareFiles is the number of open files that published ports leave to the rest of the daemon.
const spareFiles = 1024

// CheckRoom returns an error if the daemon cannot open n more sockets. Trying would leave it without files for a while.
func (t *Table) CheckRoom(n int) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if n > 0 && uint64(len(t.held)+n)+min(spareFiles, limit.Cur/2) > limit.Cur {
		return errs.Invalidf("the published ports need %d sockets, and the daemon may have %d open files: publish fewer, or use the network host",
			n, limit.Cur)
	}

	return nil
}

// Release closes the sockets of those ports that the owner holds. When it returns, the ports are free.
func (t *Table) Release(owner string, keys ...Key) error {
	t.mu.Lock()
	var socks []io.Closer
	for _, k := range keys {
		if t.owner[k] == owner && t.held[k] != nil {
			socks = append(socks, t.held[k])
			delete(t.held, k)
			t.unclaim(k)
		}
	}
	t.mu.Unlock()
	var failures []error
	for _, s := range socks {
		failures = append(failures, s.Close())
	}
	return errors.Join(failures...)
}

// Close closes the sockets of all ports.
func (t *Table) Close() error {
	t.mu.Lock()
	held := t.held
	t.held, t.owner = map[Key]io.Closer{}, map[Key]string{}
	clear(t.addrs)
	t.mu.Unlock()
	var failures []error
	for _, s := range held {
		failures = append(failures, s.Close())
	}
	return errors.Join(failures...)
}

// listen opens the socket of a port in the network namespace of the calling thread.
func (k Key) listen() (io.Closer, error) {
	var lc net.ListenConfig
	family, at := "4", netip.AddrPortFrom(k.Addr, k.Port).String()
	if k.Addr.Is6() {
		family = "6"
	}
	switch k.Proto {
	case unix.IPPROTO_TCP:
		return lc.Listen(context.Background(), "tcp"+family, at)
	case unix.IPPROTO_UDP:
		return lc.ListenPacket(context.Background(), "udp"+family, at)
	}
	return io.NopCloser(nil), nil // no socket reserves SCTP ports
}
