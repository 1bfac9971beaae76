package hostport

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Limits of a relay.
const (
	maxRelayed   = 4096 // connections, or clients over UDP, for each port
	relayIdle    = 90 * time.Second
	relayConnect = 10 * time.Second
)

// relay forwards what arrives at a published port's socket to the container, if no firewall rule can
// redirect it. The container sees the host as its client.
type relay struct {
	ns     netns.NsHandle // the host's
	target func(client netip.Addr) (netip.AddrPort, bool)
	each   func(*net.TCPConn) (Onward, bool) // replaces target if it depends on the connection
}

// Onward describes the connection that a relay opens for a client.
type Onward struct {
	To    netip.AddrPort
	From  netip.Addr // source address; zero is any of the host's
	Hello []byte     // is sent first
	Done  func()     // is called when the connection has ended or was refused; may be nil
}

// ListenIPv4Relay forwards IPv6 connections to a container's port that only listens on IPv4 to its IPv4 address.
// It returns the port to which firewall rules have to redirect them. The container sees itself as its
// client.
func ListenIPv4Relay(ns netns.NsHandle, addr4 netip.Addr) (l *net.TCPListener, at uint16, err error) {
	var sock io.Closer
	err = namespace.Do(ns, func() error {
		sock, err = Key{Addr: netip.IPv6Unspecified(), Proto: unix.IPPROTO_TCP}.listen()
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	nsCopy, err := unix.FcntlInt(uintptr(ns), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, 0, errors.Join(err, sock.Close())
	}
	l = sock.(*net.TCPListener)
	at = uint16(l.Addr().(*net.TCPAddr).Port)
	go func() {
		defer unix.Close(nsCopy)
		relay{ns: netns.NsHandle(nsCopy), each: func(c *net.TCPConn) (Onward, bool) {
			port, err := originalPort(c)
			// Refuse connections that were made to the relay's own port.
			return Onward{To: netip.AddrPortFrom(addr4, port)}, err == nil && port != at
		}}.run(l)
	}()
	return l, at, nil
}

// originalPort returns the port of a connection before DNAT.
func originalPort(c *net.TCPConn) (port uint16, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	const originalDst = 80   // IP6T_SO_ORIGINAL_DST
	var to *unix.IPv6MTUInfo // only a buffer for the result: this type begins with a sockaddr_in6
	controlErr := raw.Control(func(fd uintptr) { to, err = unix.GetsockoptIPv6MTUInfo(int(fd), unix.SOL_IPV6, originalDst) })
	if err = errors.Join(err, controlErr); err != nil {
		return 0, err
	}
	b := binary.NativeEndian.AppendUint16(nil, to.Addr.Port) // Port is in network byte order
	return binary.BigEndian.Uint16(b), nil
}

// run serves a socket until it is closed.
func (r relay) run(sock io.Closer) {
	switch s := sock.(type) {
	case *net.TCPListener:
		r.connections(s)
	case *net.UDPConn:
		r.packets(s)
	}
}

// onward returns the target for a client.
func (r relay) onward(client *net.TCPConn) (Onward, bool) {
	if r.each != nil {
		return r.each(client)
	}
	to, ok := r.target(addrOf(client.RemoteAddr().(*net.TCPAddr).AddrPort()))
	return Onward{To: to}, ok
}

func addrOf(a netip.AddrPort) netip.Addr { return a.Addr().Unmap().WithZone("") }

// dial connects to on.To and sends on.Hello. If ok is false, the client was refused, and dial returns an error.
func (r relay) dial(network string, on Onward, ok bool) (conn net.Conn, err error) {
	if !ok {
		return nil, net.ErrClosed
	}
	d := net.Dialer{Timeout: relayConnect}
	if on.From.IsValid() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(on.From, 0))
	}
	err = namespace.Do(r.ns, func() error {
		conn, err = d.Dial(network, on.To.String())
		return err
	})
	if err == nil && len(on.Hello) > 0 {
		if _, err = conn.Write(on.Hello); err != nil {
			_ = conn.Close()
		}
	}
	return conn, err
}

// connections relays the TCP connections of l, at most maxRelayed at once, until l is closed.
func (r relay) connections(l *net.TCPListener) {
	slots := make(chan struct{}, maxRelayed)
	for {
		slots <- struct{}{}
		client, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		go func() {
			defer func() { <-slots }()
			if err != nil { // too many open files, mostly
				<-time.After(time.Second)
				return
			}
			defer client.Close()
			on, ok := r.onward(client)
			if on.Done != nil {
				defer on.Done()
			}
			server, err := r.dial("tcp", on, ok)
			if err != nil {
				_ = client.SetLinger(0) // the client gets a reset, as from a closed port
				return
			}
			defer server.Close()
			copyBoth(client, server.(*net.TCPConn))
		}()
	}
}

// copyBoth copies in both directions until both have ended.
func copyBoth(a, b *net.TCPConn) {
	var wg sync.WaitGroup
	copyOne := func(to, from *net.TCPConn) {
		if _, err := io.Copy(to, from); err != nil {
			to.Close() // so that the other direction ends too
			from.Close()
		}
		to.CloseWrite()
	}
	wg.Go(func() { copyOne(a, b) })
	wg.Go(func() { copyOne(b, a) })
	wg.Wait()
}

// packets relays UDP packets until sock is closed. Each client gets its own socket to the container.
func (r relay) packets(sock *net.UDPConn) {
	var mu sync.Mutex
	clients := map[netip.AddrPort]net.Conn{}
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range clients {
			c.Close()
		}
	}()
	buf := make([]byte, 1<<16)
	for {
		n, from, err := sock.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			continue // the client rejected an earlier answer
		}
		mu.Lock()
		c, known := clients[from]
		full := len(clients) >= maxRelayed
		mu.Unlock()
		if !known {
			if full {
				continue
			}
			to, ok := r.target(addrOf(from))
			if c, err = r.dial("udp", Onward{To: to}, ok); err != nil {
				continue
			}
			mu.Lock()
			clients[from] = c
			mu.Unlock()
			go func() {
				relayAnswers(sock, from, c.(*net.UDPConn))
				mu.Lock()
				defer mu.Unlock()
				delete(clients, from)
			}()
		}
		_, _ = c.Write(buf[:n]) // a packet may be lost
	}
}

// buffers hold one packet each. relayAnswers takes one only while it reads, so that idle clients hold none.
var buffers = sync.Pool{New: func() any { return new([1 << 16]byte) }}

// relayAnswers sends a client the packets of the container, until there is none for relayIdle.
func relayAnswers(sock *net.UDPConn, client netip.AddrPort, from *net.UDPConn) {
	defer from.Close()
	raw, err := from.SyscallConn()
	if err != nil {
		return
	}
	var readErr error
	relayOne := func(fd uintptr) (done bool) { // called again when there is something to read
		buf := buffers.Get().(*[1 << 16]byte)
		defer buffers.Put(buf)
		n, err := unix.Read(int(fd), buf[:])
		if errors.Is(err, unix.EAGAIN) {
			return false
		}
		if readErr = err; err == nil {
			_, _ = sock.WriteToUDPAddrPort(buf[:n], client)
		}
		return true
	}
	for readErr == nil {
		if from.SetReadDeadline(time.Now().Add(relayIdle)) != nil || raw.Read(relayOne) != nil {
			return
		}
	}
}
