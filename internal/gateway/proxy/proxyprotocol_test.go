package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"
)

func proxyHeader(version byte, client string) string {
	return headerFrom(version, net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(client), 4711)))
}

// headerFrom returns the header of a health check if source is nil.
func headerFrom(version byte, source net.Addr) string {
	return string(must(proxyproto.HeaderProxyFromAddrs(version, source, source).Format()))
}

func TestPROXYProtocolNamesThePeerOnBothPorts(t *testing.T) {
	f := start(t, bothPorts, echo, trusting("127.0.0.1/32", "10.0.0.0/8"))
	f.connect() // a proxy that sends nothing holds up no other
	for header, want := range map[string]string{
		proxyHeader(1, "192.0.2.1"): "192.0.2.1", proxyHeader(2, "192.0.2.1"): "192.0.2.1",
		proxyHeader(1, "2001:db8::1"): "2001:db8::1", proxyHeader(2, "2001:db8::1"): "2001:db8::1",
		proxyHeader(2, "10.0.0.1"): "198.51.100.1, 10.0.0.1",
		"":                         "198.51.100.1, 127.0.0.1",
		"PROXY UNKNOWN\r\n":        "198.51.100.1, 127.0.0.1",
		headerFrom(2, nil):         "198.51.100.1, 127.0.0.1",
		headerFrom(2, &net.UnixAddr{Net: "unix"}): "0.0.0.0",
	} {
		transport := f.client.Transport.(*http.Transport).Clone()
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn := must(f.dial(ctx, network, address))
			_, err := io.WriteString(conn, header)
			return conn, err
		}
		f.client.Transport = transport
		for _, url := range []string{"http://a.test/", "https://a.test/"} {
			f.check(f.get(url, "X-Forwarded-For: 198.51.100.1"), 200, "/", "Got-X-Forwarded-For: "+want)
		}
		transport.CloseIdleConnections()
	}
	if a := f.connect().send("PROXY TCP4 nonsense\r\n" + rawGet); a.StatusCode != 0 {
		t.Errorf("status %d after an invalid header", a.StatusCode)
	}
}

func TestPROXYProtocolOfOtherPeersIsRefused(t *testing.T) {
	f := start(t, plainSite, echo, trusting("10.0.0.0/8"))
	for _, version := range []byte{1, 2} {
		if a := f.connect().send(proxyHeader(version, "10.0.0.1") + rawGet); a.StatusCode != 400 && a.StatusCode != 0 {
			t.Errorf("version %d: status %d, want 400 or a reset", version, a.StatusCode)
		}
	}
}

func TestPROXYProtocolHasATimeLimit(t *testing.T) {
	f := start(t, plainSite, echo, trusting("127.0.0.1/32"), func(g *Gateway) { g.bounds.header = 50 * time.Millisecond })
	for _, sent := range []string{"", "PRO", proxyHeader(2, "192.0.2.1")[:20]} {
		c := f.connect()
		io.WriteString(c, sent)
		if _, err := io.ReadAll(c.reader); err != nil {
			t.Errorf("after %q: %v, want the end of the connection", sent, err)
		}
	}
}

func TestTunnelsBehindThePROXYProtocolPassHalfCloses(t *testing.T) {
	late := make(chan string, 1)
	f := start(t, plainSite, func(w http.ResponseWriter, _ *http.Request) {
		conn, buffered, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
		conn.(*net.TCPConn).CloseWrite()
		all, _ := io.ReadAll(buffered)
		late <- string(all)
	}, trusting("127.0.0.1/32"))
	c := f.connect()
	f.check(c.send(proxyHeader(2, "192.0.2.1")+rawUpgrade), 101, "")
	io.ReadAll(c.reader)
	io.WriteString(c, "late")
	c.CloseWrite()
	if got := <-late; got != "late" {
		t.Errorf("the task got %q after it closed its side", got)
	}
}
