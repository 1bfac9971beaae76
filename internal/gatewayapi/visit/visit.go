// Package visit requests a site as a browser does: at one address of a gateway, or inside the gateway.
package visit

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"net/url"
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

// Visit is Client.Get with connections to addr. It ends with feed.VisitUnreachable if the first one fails.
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

	return Client{Transport: transport, oneScheme: true}.Get(ctx, location).Visit // addr is the port of one scheme
}

// Client requests pages of a site. It follows the redirects that stay in the site.
type Client struct {
	Transport http.RoundTripper
	// Follows makes the client a crawler, which keeps no cookies and follows only the redirects that Follows allows.
	Follows func(next *http.Request) bool
	// Accept is the header of that name. If it is empty, the client prefers HTML.
	Accept string
	// Body gets the first megabyte of the response's body. If it is nil, that is discarded.
	Body io.Writer

	oneScheme bool // a redirect between HTTP and HTTPS counts as leaving the site
}

// Response is the last response of a visit. URL and Header are nil if there is none.
type Response struct {
	feed.Visit
	URL    *url.URL
	Header http.Header
}

// Get requests a URL, to the end of the body.
func (c Client) Get(ctx context.Context, location string) (out Response) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	client := http.Client{Transport: c.Transport, CheckRedirect: func(next *http.Request, via []*http.Request) error {
		if out.End = c.endsAt(next, via); out.End != "" {
			return http.ErrUseLastResponse
		}
		return nil
	}}
	if c.Follows == nil {
		client.Jar, _ = cookiejar.New(nil) // it has no errors
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, location, nil)
	if err != nil {
		return Response{Visit: feed.Visit{End: feed.VisitUnreachable}}
	}
	req.Header = http.Header{"User-Agent": {feed.CheckAgent}, "Accept": {cmp.Or(c.Accept, "text/html,*/*;q=0.8")}}

	began := time.Now()
	resp, err := client.Do(req)
	if err != nil {
		return Response{Visit: feed.Visit{End: feed.VisitUnanswered, Took: time.Since(began)}}
	}
	defer resp.Body.Close()

	if out.End == "" { // no redirect has ended the visit
		out.End = readBody(resp, cmp.Or(c.Body, io.Discard))
	}
	out.Status, out.Took = resp.StatusCode, time.Since(began)
	out.Certified = certified(resp)
	out.URL, out.Header = resp.Request.URL, resp.Header

	return out
}

// endsAt returns how a visit ends at a redirect, or "" if it follows that.
func (c Client) endsAt(next *http.Request, via []*http.Request) feed.VisitEnd {
	first := via[0].URL
	otherHost := !strings.EqualFold(next.URL.Hostname(), first.Hostname())
	leaves := otherHost || c.oneScheme && next.URL.Scheme != first.Scheme

	switch {
	case leaves, c.Follows != nil && !c.Follows(next):
		return feed.VisitLeft
	case len(via) > maxRedirects:
		return feed.VisitLoop
	}

	return ""
}

func readBody(resp *http.Response, to io.Writer) feed.VisitEnd {
	if resp.Header.Get(feed.RefusedHeader) != "" {
		return feed.VisitRefused
	}
	if !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		if _, err := io.Copy(to, io.LimitReader(resp.Body, maxBody)); err != nil {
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
