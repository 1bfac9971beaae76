package lan

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// dialTimeout is how long a dial waits for a host that does not answer.
const dialTimeout = 2 * time.Second

// Listen opens the TCP port of addr for the daemon of a host.
func (l *LAN) Listen(host netip.Addr, addr string) (net.Listener, error) {
	port, err := portOf(addr)
	if err != nil {
		return nil, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	return l.listen(nil, host, []netip.Addr{host}, port)
}

func portOf(addr string) (uint16, error) {
	_, text, err := net.SplitHostPort(addr)
	if err != nil {
		return 0, err
	}
	port, err := strconv.ParseUint(text, 10, 16)
	return uint16(port), err
}

// listen opens a port for a process, or for the daemon if p is nil. Only processes share ports. mu is held.
func (l *LAN) listen(p *Process, host netip.Addr, addrs []netip.Addr, port uint16) (net.Listener, error) {
	other := l.listenerAt(host, netip.AddrPortFrom(addrs[0], port))
	if other != nil && (p == nil || other.process == nil) {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRINUSE}
	}

	li := &listener{
		lan: l, process: p, host: host, addrs: addrs, port: port,
		conns: make(chan net.Conn, 128), closed: make(chan struct{}),
	}
	l.listeners = append(l.listeners, li)
	return li, nil
}

// listenerAt returns the newest listener at an address of a host, or nil. mu is held.
func (l *LAN) listenerAt(host netip.Addr, addr netip.AddrPort) *listener {
	for _, li := range slices.Backward(l.listeners) {
		if li.port == addr.Port() && li.host == host && slices.Contains(li.addrs, addr.Addr()) {
			return li
		}
	}
	return nil
}

// Dial connects the daemon of a host to a TCP port.
func (l *LAN) Dial(ctx context.Context, from netip.Addr, addr string) (net.Conn, error) {
	return l.dial(ctx, end{host: from}, addr, 0)
}

// Pipe returns the ends of a connection within the daemon of a host.
func (l *LAN) Pipe(host netip.Addr) (near, far net.Conn) {
	e := endAt(netip.AddrPortFrom(host, sourcePort))
	return l.pair(e, e, 0)
}

// sourcePort is arbitrary, and the same for all connections.
const sourcePort = 40000

func (l *LAN) dial(ctx context.Context, from end, addr string, userTimeout time.Duration) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr) // there is no name server
	if err != nil {
		return nil, err
	}
	from.addr = netip.AddrPortFrom(from.host, sourcePort)

	l.mu.Lock()
	host := cmp.Or(l.hosts[to.Addr()], to.Addr())
	li := l.listenerAt(host, to)
	reachable := l.reaches(from.host, host) && l.reaches(host, from.host)
	exited := from.process != nil && from.process.exited
	l.mu.Unlock()

	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	switch {
	case exited:
		return nil, net.ErrClosed
	case !reachable:
		select {
		case <-time.After(dialTimeout):
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	case li == nil:
		return nil, refused
	}

	near, far := l.pair(from, end{host: host, addr: to, process: li.process}, userTimeout)
	if !li.enqueue(far) {
		near.Close()
		far.Close()
		return nil, refused
	}
	return near, nil
}

type listener struct {
	lan     *LAN
	process *Process // nil for the daemon of the host
	host    netip.Addr
	addrs   []netip.Addr
	port    uint16
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// enqueue passes a connection to Accept, and reports whether the listener is still open after that.
func (l *listener) enqueue(c net.Conn) bool {
	select {
	case l.conns <- c:
	case <-l.closed:
	}

	select {
	case <-l.closed:
		return false
	default:
		return true
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close also ends the connections that are not accepted yet, as the kernel does.
func (l *listener) Close() error {
	l.once.Do(func() {
		l.lan.mu.Lock()
		l.lan.listeners = slices.DeleteFunc(l.lan.listeners, func(other *listener) bool { return other == l })
		l.lan.mu.Unlock()
		close(l.closed)
	})

	for {
		select {
		case c := <-l.conns:
			c.Close()
		default:
			return nil
		}
	}
}

func (l *listener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(l.addrs[0], l.port))
}
