// Package visit requests a site as a browser does: at one address of a gateway, or inside the gateway.
package visit

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// Limits of a visit.
const (
	timeout      = 20 * time.Second
	dialTime     = 4 * time.Second // allows for two lost SYNs
	maxRedirects = 10
	maxBody      = 1 << 20 // a longer body counts as complete
)

// Dialer opens a connection.
type Dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// Connects reports whether an address accepts a connection.
func (dial Dialer) Connects(ctx context.Context, addr netip.AddrPort) bool {
	conn, err := dial.connect(ctx, addr)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

func (dial Dialer) connect(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	return dial(ctx, "tcp", addr.String())
}

// IsGateway reports whether a gateway answers plain HTTP at an address.
func (dial Dialer) IsGateway(ctx context.Context, addr netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*dialTime)
	defer cancel()
	return dial.Visit(ctx, addr, "http://"+addr.String()+feed.CheckPath).Status == http.StatusNoContent
}

// Visit is Through with connections to addr. It ends with feed.VisitUnreachable if the first one fails.
func (dial Dialer) Visit(ctx context.Context, addr netip.AddrPort, location string) feed.Visit {
	first, err := dial.connect(ctx, addr)
	if err != nil {
		return feed.Visit{End: feed.VisitUnreachable}
	}
	defer first.Close()
	unused := make(chan net.Conn, 1)
	unused <- first
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			select {
			case conn := <-unused:
				return conn, nil
			default:
				return dial.connect(ctx, addr)
			}
		},
		TLSClientConfig:    &tls.Config{InsecureSkipVerify: true}, // visitors may trust a CA that this host does not
		DisableCompression: true, MaxResponseHeaderBytes: 256 << 10,
	}
	defer transport.CloseIdleConnections()

	return request(ctx, transport, location, false /* anyScheme */) // addr is the port of one scheme
}

// Through requests a URL, to the end of the body. It follows the redirects that stay in the site.
func Through(ctx context.Context, transport http.RoundTripper, location string) feed.Visit {
	return request(ctx, transport, location, true /* anyScheme */)
}

// request is Through. Without anyScheme, a redirect between HTTP and HTTPS counts as leaving the site.
func request(ctx context.Context, transport http.RoundTripper, location string, anyScheme bool) (v feed.Visit) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	began := time.Now()
	jar, _ := cookiejar.New(nil) // it has no errors
	client := http.Client{Transport: transport, Jar: jar, CheckRedirect: func(next *http.Request, via []*http.Request) error {
		switch {
		case !strings.EqualFold(next.URL.Hostname(), via[0].URL.Hostname()), !anyScheme && next.URL.Scheme != via[0].URL.Scheme:
			v.End = feed.VisitLeft
		case len(via) > maxRedirects:
			v.End = feed.VisitLoop
		default:
			return nil
		}

		return http.ErrUseLastResponse
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, location, nil)
	if err != nil {
		return feed.Visit{End: feed.VisitUnreachable}
	}
	req.Header = http.Header{"User-Agent": {feed.CheckAgent}, "Accept": {"text/html,*/*;q=0.8"}}
	resp, err := client.Do(req)
	if err != nil {
		return feed.Visit{End: feed.VisitUnanswered, Took: time.Since(began)}
	}
	defer resp.Body.Close()
	if v.End == "" { // CheckRedirect has not ended the visit
		v.End = readBody(resp)
	}
	v.Status, v.Took, v.Certified = resp.StatusCode, time.Since(began), certified(resp)
	return v
}

func readBody(resp *http.Response) feed.VisitEnd {
	if resp.Header.Get(feed.RefusedHeader) != "" {
		return feed.VisitRefused
	}
	if !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		if _, err := io.Copy(io.Discard, io.LimitReader(resp.Body, maxBody)); err != nil {
			return feed.VisitTruncated
		}
	}
	return feed.VisitComplete
}

// certified reports whether a response came with an unexpired certificate for its host name. It does not check the issuer.
func certified(resp *http.Response) bool {
	if resp.TLS == nil || len(resp.TLS.PeerCertificates) == 0 {
		return false
	}
	leaf := resp.TLS.PeerCertificates[0]
	return leaf.VerifyHostname(resp.Request.URL.Hostname()) == nil && time.Now().Before(leaf.NotAfter)
}
