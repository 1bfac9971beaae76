package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/specs/route"
)

const (
	// maxAuthConnections bounds the connections of a router to one server. It also ends the loop of a server that is behind
	// its own middleware.
	maxAuthConnections = 512
	// maxDrained is how much of an unwanted body is read to keep its connection.
	maxDrained = 64 << 10
)

// forwardAuth asks a server about each request.
type forwardAuth struct {
	*route.ForwardAuth
	url             *url.URL
	transport       *http.Transport
	responseHeaders map[string]bool // the hyphenated ResponseHeaders
	failing         atomic.Bool     // the last call to the server has failed
}

func newForwardAuth(m *route.ForwardAuth, network Network) *forwardAuth {
	a := &forwardAuth{ForwardAuth: m, url: &url.URL{}, responseHeaders: map[string]bool{}}
	if u, err := url.Parse(m.Address); err == nil { // otherwise each request fails
		a.url = u
	}
	for _, name := range m.ResponseHeaders {
		a.responseHeaders[hyphenated(name)] = true
	}
	config := &tls.Config{ServerName: a.url.Hostname(), InsecureSkipVerify: m.SkipVerify}
	if m.CA != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(m.CA))
	}
	a.transport = &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			if m.Target.Service != "" || network != nil {
				return dial(ctx, network, address, 8*time.Second) // TCP_USER_TIMEOUT, not the timeout of the dial
			}
			return (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, "tcp", address) // a name server may be slow
		},
		TLSClientConfig: config, TLSHandshakeTimeout: 10 * time.Second, DisableCompression: true, MaxResponseHeaderBytes: maxResponseHeader,
		MaxConnsPerHost: maxAuthConnections, MaxIdleConnsPerHost: maxIdle, IdleConnTimeout: backendIdle,
	}
	return a
}

func (a *forwardAuth) check(x *exchange) {
	var err error
	if a.Target.Service == "" {
		err = a.ask(x.Context(), x, a.url.Host)
	} else {
		err = a.askService(x)
	}
	if err == nil {
		a.failing.Store(false)
		return
	}
	if x.Context().Err() != nil {
		x.fail(statusClientGone)
		return
	}
	if a.Target.Service == "" {
		x.router.service.failedAuth.Store(a) // for authOutages
	}
	if !a.failing.Swap(true) {
		x.g.log.Warn("the server of a forwardauth does not answer", "service", x.router.serviceName, "host", a.url.Host, "err", err)
	}
	x.failBecause(http.StatusBadGateway, "The server that checks requests for this site does not answer.")
}

// askService asks a task of the Target, and waits for one as other requests do.
func (a *forwardAuth) askService(x *exchange) error {
	p := x.g.table.Load().pools[a.Target]
	if p == nil {
		return errors.New("the gateway does not know the service")
	}
	p.service.began.Add(1)
	p.service.open.Add(1)
	defer p.service.open.Add(-1)
	w := waiter{x: x, service: p.service}
	defer w.leave()
	for {
		m := p.members.Load()
		if m.closed {
			return errors.New("the service is gone")
		}
		b := p.pick(m, "")
		if (b == nil || b.avoided()) && !w.wait(m) {
			return nil // wait has answered the request
		}
		if b == nil || !b.acquire() {
			continue
		}
		err := a.askTask(x, b)
		if x.Context().Err() == nil {
			b.observe(err)
		}

		_, dialFailed := errors.AsType[dialError](err)
		unreachable := dialFailed || err != nil && b.lost()
		if !unreachable || x.Context().Err() != nil || time.Since(x.began)-x.held > 2*x.g.bounds.wait {
			return err
		}
	}
}

// askTask asks an acquired backend, and releases it. The call ends when the task's node is down.
func (a *forwardAuth) askTask(x *exchange, b *backend) error {
	defer b.release()
	ctx, cancel := context.WithCancel(x.Context())
	defer cancel()
	detach := context.AfterFunc(b.alive, cancel)
	defer detach()

	return a.ask(ctx, x, b.address)
}

// ask asks the server at an address, and then admits or answers the request. If it returns an error, nothing has been
// written to the client.
func (a *forwardAuth) ask(ctx context.Context, x *exchange, address string) error {
	ctx, cancel := context.WithTimeout(ctx, x.g.bounds.wait)
	defer cancel()
	req := &http.Request{Method: http.MethodGet, URL: new(*a.url), Host: a.url.Host, Header: a.requestHeader(x)}
	if req.URL.Host = address; a.KeepMethod {
		req.Method = x.Method
	}
	resp, err := a.transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch status := resp.StatusCode; {
	case status/100 == 2:
		a.admit(x, resp.Header)
		io.CopyN(io.Discard, resp.Body, maxDrained) // drain the body to reuse the connection; an error only prevents that
	case status == http.StatusUnauthorized && a.SignInURL != "":
		x.w.Header().Set("Location", a.SignInURL)
		x.fail(http.StatusFound)
	case status < http.StatusOK || resp.ContentLength > a.MaxResponse:
		return fmt.Errorf("status %d with a body of %d bytes", status, resp.ContentLength)
	default:
		if to := resp.Header.Get("Location"); to != "" && !a.KeepLocation {
			if resolved, err := a.url.Parse(to); err == nil {
				resp.Header.Set("Location", resolved.String())
			}
		}
		resp.Body = http.MaxBytesReader(nil, resp.Body, a.MaxResponse)
		x.respond(resp)
	}
	return nil
}

// requestHeader returns the header of the request to the authentication server. X-Forwarded-Method and X-Forwarded-Uri
// always describe the request itself, even with TrustForwarded, because proxies pass on what a client claims in them.
func (a *forwardAuth) requestHeader(x *exchange) http.Header {
	h := x.Header.Clone()
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		if isForwarded(name) {
			return !a.TrustForwarded && name != "X-Forwarded-Port" && name != "X-Real-Ip"
		}
		listed := slices.ContainsFunc(a.RequestHeaders, func(wanted string) bool { return strings.EqualFold(wanted, name) })
		return name == "Te" || len(a.RequestHeaders) > 0 && !listed
	})
	h["X-Forwarded-Method"], h["X-Forwarded-Uri"] = []string{x.Method}, []string{x.URL.RequestURI()}
	for _, field := range [...][2]string{
		{"X-Forwarded-For", x.Client.String()}, {"X-Forwarded-Proto", x.scheme()}, {"X-Forwarded-Host", x.Host},
		{"User-Agent", ""}, // or net/http sends its own
	} {
		if h[field[0]] == nil {
			h[field[0]] = []string{field[1]}
		}
	}
	return h
}

// admit copies the configured headers of the server's response to the request, in place of the client's, and adds
// the configured cookies to the response for the client.
func (a *forwardAuth) admit(x *exchange, h http.Header) {
	removeHopHeaders(h)
	for _, name := range [...]string{"Content-Length", "Expect", "Host"} {
		delete(h, name)
	}
	if len(a.responseHeaders) > 0 || a.ResponsePattern != nil {
		// ResponsePattern may match a name as it was sent or in its hyphenated form, so both are tested.
		maps.DeleteFunc(x.Header, func(name string, _ []string) bool { return a.copiesHeader(name) })
		x.removeHeaders(a.copiesHeader)
	}
	for name, values := range h {
		if a.copiesHeader(name) {
			x.Header[name] = values
		}
	}
	if user := h.Get(a.UserHeader); user != "" {
		x.user = user
	}
	names := map[string]bool{}
	cookies := slices.DeleteFunc(slices.Clone(h["Set-Cookie"]), func(line string) bool { return !slices.Contains(a.Cookies, setCookieName(line)) })
	for _, line := range cookies {
		names[setCookieName(line)] = true
	}
	if len(cookies) > 0 {
		x.edits = append(x.edits, func(_ *exchange, h http.Header) {
			h["Set-Cookie"] = append(slices.DeleteFunc(h["Set-Cookie"], func(line string) bool { return names[setCookieName(line)] }), cookies...)
		})
	}
}

// copiesHeader reports whether tasks get a header from the server's response, and never from the client.
func (a *forwardAuth) copiesHeader(name string) bool {
	return a.responseHeaders[hyphenated(name)] || a.ResponsePattern != nil && a.ResponsePattern.MatchString(name)
}

func setCookieName(line string) string {
	name, _, _ := strings.Cut(line, "=")
	return strings.TrimSpace(name)
}
