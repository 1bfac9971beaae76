package proxy

import (
	"net"
	"net/netip"
	"time"

	"github.com/pires/go-proxyproto"
)

// proxyListener lets the connections of trusted proxies begin with a header of the PROXY protocol, whose source then is
// their RemoteAddr. Accept does not wait for the header: the goroutine that serves the connection reads it.
type proxyListener struct {
	*net.TCPListener
	trusted []netip.Prefix
	timeout time.Duration
}

func (l proxyListener) Accept() (net.Conn, error) {
	conn, err := l.AcceptTCP()
	if err != nil {
		return nil, err
	}
	if peer := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr(); !contains(l.trusted, peer.Unmap().WithZone("")) {
		return conn, nil
	}
	return proxyConn{proxyproto.NewConn(conn, proxyproto.WithPolicy(proxyproto.USE), proxyproto.SetReadHeaderTimeout(l.timeout)), conn}, nil
}

// proxyConn adds the half-close that tunnels and net/http use.
type proxyConn struct {
	net.Conn
	socket *net.TCPConn
}

func (c proxyConn) CloseWrite() error { return c.socket.CloseWrite() }
