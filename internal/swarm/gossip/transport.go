package gossip

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/skep-dev/skep/internal/limit/inbound"
)

// Limits of streams to the gossip port. memberlist must read a stream before it can check its
// key, and allows TCPTimeout for it.
const (
	maxStreams = 32
	maxStream  = 4 << 20 // state of about 10,000 nodes
)

// tlsHandshake is the first byte of a TLS connection. No message of memberlist begins with it.
const (
	tlsHandshake  = 22
	firstByteTime = 10 * time.Second
)

// receiveBuffer is the wanted size of the kernel's buffer for packets.
const receiveBuffer = 2 << 20

// transport carries packets over UDP and streams over TCP. Unlike memberlist's own, it has limits
// for unknown peers, and allocates no more for a packet than its size: 64 KB each were most of the
// garbage of an idle node.
type transport struct {
	tcp       net.Listener
	udp       *net.UDPConn
	tls       func(net.Conn) // see Config.TLS
	log       *log.Logger
	connLimit inbound.ConnLimit
	packets   chan *memberlist.Packet
	streams   chan net.Conn
	done      chan struct{} // closed by Shutdown
	work      sync.WaitGroup
	once      sync.Once
}

func newTransport(addr string, port int, tls func(net.Conn), log *log.Logger) (*transport, error) {
	ip := net.ParseIP(addr)
	tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: port})
	if err != nil {
		return nil, err
	}
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip, Port: port})
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	if err := udp.SetReadBuffer(receiveBuffer); err != nil {
		log.Printf("packets may be lost under load: %v", err)
	}
	t := &transport{tcp: tcp, udp: udp, tls: tls, log: log, connLimit: inbound.ConnLimit{Max: maxStreams},
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), done: make(chan struct{})}
	t.work.Go(t.receive)
	t.work.Go(t.accept)
	return t, nil
}

// receive passes on packets until Shutdown.
func (t *transport) receive() {
	buf := make([]byte, 1<<16)
	for {
		n, from, err := t.udp.ReadFromUDPAddrPort(buf)
		at := time.Now()
		if err != nil {
			if !t.retry(err) {
				return
			}
			continue
		}
		select {
		case t.packets <- &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: net.UDPAddrFromAddrPort(from), Timestamp: at}:
		case <-t.done:
			return
		}
	}
}

// accept passes on streams within the limits until Shutdown.
func (t *transport) accept() {
	for {
		c, err := t.tcp.Accept()
		if err != nil {
			if !t.retry(err) {
				return
			}
			continue
		}
		// Acquire cannot fail: no client counts as known, so at the limit an older connection is evicted.
		leave, _ := t.connLimit.Acquire(inbound.From(c).String(), false, func() { c.Close() })
		go t.route(c, leave) // ends within firstByteTime and a handshake
	}
}

// route passes on a connection according to its first byte. leave releases the connection's share of connLimit.
func (t *transport) route(c net.Conn, leave func()) {
	first := make([]byte, 1)
	_ = c.SetReadDeadline(time.Now().Add(firstByteTime))
	_, err := io.ReadFull(c, first)
	all := io.MultiReader(bytes.NewReader(first), c)
	s := &stream{Conn: c, rest: io.LimitReader(all, maxStream), leave: leave}
	if err != nil || c.SetReadDeadline(time.Time{}) != nil {
		s.Close()
		return
	}
	if first[0] == tlsHandshake && t.tls != nil {
		defer leave()
		t.tls(&stream{Conn: c, rest: all, leave: func() {}})
		return
	}
	select {
	case t.streams <- s:
	case <-t.done:
		s.Close()
	}
}

// retry waits a moment after an error, and returns false after Shutdown.
func (t *transport) retry(err error) bool {
	select {
	case <-t.done:
		return false
	case <-time.After(10 * time.Millisecond):
		t.log.Printf("cannot receive: %v", err)
		return true
	}
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (t *transport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	addr, err := netip.ParseAddr(ip)
	return addr.AsSlice(), port, err
}

// WriteTo implements memberlist.Transport.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.udp.WriteToUDPAddrPort(b, to)
	return time.Now(), err
}

// PacketCh implements memberlist.Transport.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", addr, timeout)
}

// Shutdown implements memberlist.Transport.
func (t *transport) Shutdown() (err error) {
	t.once.Do(func() {
		close(t.done)
		err = errors.Join(t.tcp.Close(), t.udp.Close())
		t.work.Wait()
	})
	return err
}

// stream is a connection whose first byte has been read.
type stream struct {
	net.Conn
	rest  io.Reader
	leave func()
}

// Read implements net.Conn.
func (s *stream) Read(b []byte) (int, error) { return s.rest.Read(b) }

// Close implements net.Conn.
func (s *stream) Close() error {
	s.leave()
	return s.Conn.Close()
}

// NewTransport returns a transport that passes connections to tls; see Config.TLS.
type NewTransport func(tls func(net.Conn)) memberlist.Transport
