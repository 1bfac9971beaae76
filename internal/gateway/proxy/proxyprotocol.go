package proxy

import (
	"bytes"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/time/rate"
)

// proxyListener lets the connections of trusted proxies begin with a header of the PROXY protocol, whose source then is
// their RemoteAddr. Accept does not wait for the header: the goroutine that serves the connection reads it.
type proxyListener struct {
	net.Listener
	trusted  []netip.Prefix
	timeout  time.Duration
	log      *slog.Logger
	warnings *rate.Sometimes // limits the warnings about PROXY headers from untrusted peers
}

func (g *Gateway) newProxyListener(l net.Listener, https bool) *proxyListener {
	return &proxyListener{l, g.trustedOn(https), g.bounds.header, g.log, &rate.Sometimes{Interval: 10 * time.Minute}}
}

func (l *proxyListener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	conn := accepted.(tcpConn)
	if peer := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr(); !contains(l.trusted, peer.Unmap().WithZone("")) {
		return &untrustedConn{tcpConn: conn, listener: l}, nil
	}
	return proxyConn{proxyproto.NewConn(conn, proxyproto.WithPolicy(proxyproto.USE), proxyproto.SetReadHeaderTimeout(l.timeout)), conn}, nil
}

// proxyConn adds the half-close that tunnels and net/http use.
type proxyConn struct {
	net.Conn
	socket tcpConn
}

func (c proxyConn) CloseWrite() error { return c.socket.CloseWrite() }

// untrustedConn logs a header of the PROXY protocol, which otherwise fails as any bad request or handshake does.
type untrustedConn struct {
	tcpConn
	listener *proxyListener
	checked  bool // the first Read has looked for the header
}

func (c *untrustedConn) Read(b []byte) (int, error) {
	n, err := c.tcpConn.Read(b)
	if c.checked {
		return n, err
	}
	if c.checked = true; bytes.HasPrefix(b[:n], proxyproto.SIGV1) || bytes.HasPrefix(b[:n], proxyproto.SIGV2) {
		c.listener.warnings.Do(func() {
			c.listener.log.Warn("refused a PROXY header: if the peer is your load balancer, add it to --trusted-proxies",
				"peer", c.RemoteAddr().String())
		})
	}
	return n, err
}
