package proxy

import (
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"
)

// normalize turns the client's request into the one for the task, so that rules, middlewares and the task all see
// the same. It returns the status for a request that is refused, and otherwise 0.
func (x *exchange) normalize() int {
	peer, _ := netip.ParseAddrPort(x.RemoteAddr)
	x.Client, x.secure = peer.Addr().Unmap().WithZone(""), x.TLS != nil
	// HTTP/3 does not say whether a request without a length has a body.
	if x.ContentLength > 0 || x.ContentLength < 0 && (x.ProtoMajor < 3 || !isSafe(x.Method)) {
		x.body = &requestBody{reader: x.Body}
		if x.ContentLength > 0 { // a stream may be silent for any time
			x.body.control, x.body.stall = http.NewResponseController(x.w), x.g.bounds.stall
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
	removeCredentials(x.Header)
	return 0
}

func isSafe(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// cleanURL removes dot segments and empty segments from the path of u, and returns the decoded path for rules. It
// fails for a path in which some servers would still find a parent directory.
func cleanURL(u *url.URL) (string, bool) {
	clean := cleanPath(u.Path)
	if clean != u.Path {
		// Encoded slashes stay as they are unless they hide a dot segment.
		raw := cleanPath(u.EscapedPath())
		decoded, _ := url.PathUnescape(raw)
		if u.Path, u.RawPath = decoded, raw; hasDotSegment(decoded) {
			u.Path, u.RawPath = clean, ""
		} else {
			clean = cleanPath(decoded)
		}
	}
	return clean, !hasDotSegment(clean)
}

// cleanPath is path.Clean for an absolute path, and keeps a trailing slash.
func cleanPath(p string) string {
	if !strings.HasPrefix(p, "/") {
		p = "/" + p
	}
	clean := path.Clean(p)
	if clean == "/" || !strings.HasSuffix(p, "/") {
		return clean
	}
	if len(p) == len(clean)+1 {
		return p
	}
	return clean + "/"
}

// hasDotSegment also finds segments between backslashes, as Windows does, and with parameters, as Tomcat does.
func hasDotSegment(p string) bool {
	if !strings.Contains(p, "/.") && !strings.Contains(p, `\.`) {
		return false
	}
	for segment := range strings.FieldsFuncSeq(p, func(r rune) bool { return r == '/' || r == '\\' }) {
		if name, _, _ := strings.Cut(segment, ";"); name == "." || name == ".." {
			return true
		}
	}
	return false
}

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
			if name != "keep-alive" { // the usual value, which would be converted for nothing
				h.Del(strings.TrimSpace(name))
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

// setForwarded sets the headers that describe the client. Those of a trusted proxy are kept or extended, and
// give the address and the scheme of the client.
func (x *exchange) setForwarded() {
	h, peer := x.Header, x.Client.String()
	trusted := contains(x.g.config.TrustedProxies, x.Client)
	for name := range h {
		// CGI and its successors do not tell underscores from hyphens.
		if name[0] == 'X' && strings.Contains(name, "_") && isForwarded(http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))) ||
			!trusted && isForwarded(name) {
			delete(h, name)
		}
	}
	node, port := peer, x.g.ports.http
	if x.Client.Is6() {
		node = `"[` + peer + `]"`
	}
	if x.secure {
		port = x.g.ports.https
	}
	values := []string{peer, "for=" + node + `;host="` + x.Host + `";proto=` + x.scheme(), peer, x.scheme(), x.Host, port}
	if trusted {
		x.followProxies()
		values[0] = strings.Join(append(h["X-Forwarded-For"], values[0]), ", ")
		values[1] = strings.Join(append(h["Forwarded"], values[1]), ", ")
		values[2] = x.Client.String()
	}
	for i, name := range [...]string{"X-Forwarded-For", "Forwarded", "X-Real-Ip", "X-Forwarded-Proto", "X-Forwarded-Host", "X-Forwarded-Port"} {
		if !trusted || i < 3 || h[name] == nil {
			h[name] = values[i : i+1 : i+1]
		}
	}
}

func isForwarded(name string) bool {
	return strings.HasPrefix(name, "X-Forwarded-") || name == "Forwarded" || name == "X-Real-Ip"
}

// followProxies takes the last address in X-Forwarded-For that is not a trusted proxy for the client's.
func (x *exchange) followProxies() {
	for _, hop := range slices.Backward(strings.Split(strings.Join(x.Header["X-Forwarded-For"], ","), ",")) {
		addr, err := netip.ParseAddr(strings.TrimSpace(hop))
		if err != nil || !contains(x.g.config.TrustedProxies, x.Client) {
			break
		}
		x.Client = addr.Unmap().WithZone("")
	}
	x.secure = x.secure || x.Header.Get("X-Forwarded-Proto") == "https"
}

func contains(networks []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// requestBody lets http.Transport read the body of a request without closing it, so that it can be sent to
// another task if none of it was read.
type requestBody struct {
	reader                 io.ReadCloser
	touched, ended, closed atomic.Bool
	failure                atomic.Pointer[error]

	stall   time.Duration // the time limit of a Read
	mu      sync.Mutex
	control *http.ResponseController // nil without a limit, and after the handler has returned
}

func (b *requestBody) setDeadline(t time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.control != nil {
		b.control.SetReadDeadline(t) // if it fails, so does the Read
	}
}

// end is called before the handler returns. http.Transport may still be reading then.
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
	b.touched.Store(true)
	b.setDeadline(time.Now().Add(b.stall))
	n, err := b.reader.Read(p)
	if err == nil || err == io.EOF { // after a timeout, net/http must not wait for the rest either
		b.setDeadline(time.Time{})
	}
	if err == io.EOF {
		b.ended.Store(true)
	} else if err != nil {
		b.failure.Store(new(err))
	}
	return n, err
}

func (b *requestBody) Close() error { return nil }
