package proxy

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// normalize turns the client's request into the one for the task, so that rules, middlewares and the task all see
// the same. It returns the status for a request that is refused, and otherwise 0.
func (x *exchange) normalize() int {
	x.Peer = netip.IPv4Unspecified() // a header of the PROXY protocol may name a Unix socket
	if peer, err := netip.ParseAddrPort(x.RemoteAddr); err == nil {
		x.Peer = peer.Addr().Unmap().WithZone("")
	}
	x.Client, x.secure = x.Peer, x.TLS != nil
	// HTTP/3 does not say whether a request without a length has a body, so one with a safe method counts as having none.
	if x.ContentLength > 0 || x.ContentLength < 0 && (x.ProtoMajor < 3 || !isSafe(x.Method)) {
		x.body = &requestBody{reader: x.Body, trailer: x.Trailer, control: http.NewResponseController(x.w)}
		if x.ContentLength > 0 { // a body of unknown length is a stream, which may be silent for any time
			x.body.stall = x.g.bounds.stall
		}
	}
	if x.Method == http.MethodConnect {
		return http.StatusMethodNotAllowed
	}
	// HTTP/2 and HTTP/3 allow characters that would end a field of HTTP/1.1.
	if !httpguts.ValidHeaderFieldName(x.Method) || !httpguts.ValidHostHeader(x.Host) ||
		strings.Contains(x.URL.RawQuery, " ") || x.URL.Opaque != "" {
		return http.StatusBadRequest
	}
	var ok bool
	if x.Path, ok = cleanURL(x.URL); !ok {
		return http.StatusBadRequest
	}
	x.Hostname = x.Host
	if colon := strings.LastIndexByte(x.Host, ':'); colon > strings.LastIndexByte(x.Host, ']') {
		x.Hostname = x.Host[:colon]
	}
	x.Hostname = strings.ToLower(strings.TrimSuffix(x.Hostname, "."))
	x.removeHopHeaders()
	x.setForwarded()
	x.Header[feed.RequestIDHeader] = x.id[:]
	removeCredentials(x.Header)
	removeOverrides(x.Header)
	cleanTrailer(x.Trailer)
	return 0
}

// cleanTrailer removes the fields that only the gateway may set, because some servers merge a trailer into the header.
func cleanTrailer(trailer http.Header) {
	removeCredentials(trailer)
	removeOverrides(trailer)
	maps.DeleteFunc(trailer, func(name string, _ []string) bool { return isForwarded(hyphenated(name)) })
}

func isSafe(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// removeHopHeaders removes the hop-by-hop headers of the request, and notes in x.upgrade the protocol it asks for.
func (x *exchange) removeHopHeaders() {
	h := x.Header
	// An upgrade to h2c would be a tunnel for requests that no router has seen.
	if x.ProtoMajor == 1 && len(h["Upgrade"]) > 0 && httpguts.HeaderValuesContainsToken(h["Connection"], "upgrade") &&
		!httpguts.HeaderValuesContainsToken(h["Upgrade"], "h2c") {
		x.upgrade = h["Upgrade"][0]
	}
	trailers := httpguts.HeaderValuesContainsToken(h["Te"], "trailers")
	removeHopHeaders(h)
	for _, name := range [...]string{"Content-Length", "Expect", "Host", "Http2-Settings"} {
		delete(h, name)
	}
	if trailers {
		h["Te"] = []string{"trailers"}
	}
}

// removeHopHeaders removes the headers that apply to one connection (RFC 9110, section 7.6.1).
func removeHopHeaders(h http.Header) {
	for _, value := range h["Connection"] {
		for name := range strings.SplitSeq(value, ",") {
			if name == "keep-alive" { // the usual value; the loop below removes that header anyway
				continue
			}
			// A proxy may pass on the client's Connection header. If that could remove X-Forwarded-For, the proxy
			// would count as the client.
			if name = http.CanonicalHeaderKey(strings.TrimSpace(name)); !isForwarded(name) {
				delete(h, name)
			}
		}
	}
	for name := range h {
		switch name {
		case "Connection", "Proxy-Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
			delete(h, name)
		}
	}
}

// requestBody lets http.Transport read the body of a request without closing it, so that it can be sent to
// another task if none of it was read.
type requestBody struct {
	reader                 io.ReadCloser
	trailer                http.Header // net/http fills it at the end of the body
	touched, ended, closed atomic.Bool // Read was called; Read has returned io.EOF; end was called
	interrupted            atomic.Bool // a Read was interrupted, because the task is lost
	failure                atomic.Pointer[error]

	stall time.Duration // the time limit of a Read; if it is zero, there is none

	mu      sync.Mutex
	control *http.ResponseController // nil after the handler has returned
	alive   context.Context          // of the backend that gets the body; nil until sendTo is called
	reading bool
}

// sendTo makes reads fail when alive ends, until detach is called. Closing the connection to the task is not enough,
// because http.Transport returns only after the Read that waits for the client.
func (b *requestBody) sendTo(alive context.Context) (detach func() bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.alive = alive

	return context.AfterFunc(alive, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.reading && b.alive == alive {
			b.interrupted.Store(true)
			b.setDeadline(time.Now())
		}
	})
}

// beginRead sets the deadline of a Read. It fails if the task is lost.
func (b *requestBody) beginRead() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.alive != nil && b.alive.Err() != nil {
		return b.alive.Err()
	}

	b.reading = true
	b.touched.Store(true)
	if b.stall > 0 {
		b.setDeadline(time.Now().Add(b.stall))
	}
	return nil
}

// endRead removes the deadline of a Read that has returned err. After a failure the deadline stays, so that net/http
// does not wait for the rest of a stalled body either.
func (b *requestBody) endRead(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.reading = false
	succeeded := err == nil || err == io.EOF
	if succeeded && b.stall > 0 {
		b.setDeadline(time.Time{})
	}
}

// setDeadline sets the deadline for reading from the client. The caller holds b.mu.
func (b *requestBody) setDeadline(t time.Time) {
	if b.control != nil {
		b.control.SetReadDeadline(t) // if it fails, so does the Read
	}
}

// end makes further reads fail. It is called before the handler returns, when http.Transport may still be reading.
func (b *requestBody) end() {
	b.closed.Store(true)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.control = nil
}

func (b *requestBody) Read(p []byte) (int, error) {
	if b.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	if err := b.beginRead(); err != nil {
		return 0, err
	}

	n, err := b.reader.Read(p)
	b.endRead(err)

	if err == io.EOF {
		cleanTrailer(b.trailer)
		b.ended.Store(true)
	} else if err != nil && !b.interrupted.Load() {
		b.failure.Store(new(err))
	}
	return n, err
}

func (b *requestBody) Close() error { return nil }
