package proxy

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gateway/answers"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

// statusClientGone is nginx's status for a request whose client has left.
const statusClientGone = 499

// exchange is a request and its response.
type exchange struct {
	route.Request
	g       *Gateway
	w       http.ResponseWriter
	id      [1]string // as the value of a header
	began   time.Time
	held    time.Duration // how long after began it last waited for an update
	router  *router
	pool    *pool           // the one of router.pools that was chosen for this request
	attempt answers.Request // the last one at a task

	secure  bool         // the client uses HTTPS, to the gateway or to a trusted proxy
	check   bool         // the client is a node that checks the site, and no visitor
	upgrade string       // the protocol that the client asks for
	body    *requestBody // nil if there is none, or if it is in payload
	payload []byte       // a short body
	cookies []string     // the lines of Cookie as the client sent them, for the login and the dashboard

	siteCheck         *siteCheck // nil unless the gateway itself has made the request
	triedOtherVersion bool       // see otherVersion

	dashboard   bool // the request is for the dashboard, whose cookies pass
	maintenance bool // the site is in maintenance, so its statistics leave the request out

	restorePath func() // undoes the cleaning of the path, see keepSentPath; nil if the task gets the cleaned one

	// Middlewares set these.
	user     string
	edits    []edit   // change the header of the response; run in reverse order
	releases []func() // run when the request has ended
	compress *route.Compress

	endStream context.CancelFunc // cancels the request; nil unless it asks for a stream

	status    int   // 0 until the request is answered
	sent      int64 // bytes of the body
	truncated bool  // the task has not sent the end of the body

	answered time.Time // when the header of a task's answer has come; zero if none has
	reason   string    // why the gateway has answered with an error; not for visitors
}

func (g *Gateway) serveHTTP(w http.ResponseWriter, r *http.Request) { g.serveRequest(w, r, nil) }

// serveRequest answers the request of a client or, unless check is nil, that of a check.
func (g *Gateway) serveRequest(w http.ResponseWriter, r *http.Request, check *siteCheck) {
	x := &exchange{Request: route.Request{Request: r}, g: g, w: w, began: time.Now(), cookies: r.Header["Cookie"], siteCheck: check}
	x.TestPeer = g.config.Routing.AllowLists == route.TestPeer
	defer x.finish()
	identify(x)
	if status := x.normalize(); status != 0 {
		x.fail(status)
		return
	}
	if strings.HasPrefix(x.Path, "/.well-known/acme-challenge/") && g.config.Certificates.HandleChallenge(w, r) {
		x.status = http.StatusOK
		return
	}
	if x.check = x.UserAgent() == feed.CheckAgent; x.check && x.Path == feed.CheckPath {
		x.writeHeader(http.StatusNoContent)
		return
	}
	if g.config.Dashboard != "" && x.Hostname == g.config.Dashboard {
		x.serveDashboard()
		return
	}
	if x.serveLogin() {
		return
	}
	routers := g.table.Load()
	if check != nil {
		routers = routers.favouring(check.Service, x.Hostname)
	}
	m, unambiguous := x.choose(routers)
	x.router = m.router
	switch {
	case !unambiguous:
		x.fail(http.StatusBadRequest)
	case m.toHTTPS:
		x.redirect(x.url("https", g.ports.https), true)
	case x.router == nil:
		x.fail(http.StatusNotFound)
	// A router with targets and no pools refers to services that this gateway does not know.
	case x.router.Refuse || len(x.router.pools) == 0 && len(x.router.Targets) > 0:
		x.failBecause(http.StatusServiceUnavailable, "The route is not valid, or names a service that does not exist.")
	case x.router.maintenance != nil && check == nil:
		x.router.serveMaintenance(x)
	default:
		x.serve()
	}
}

// serve runs the middlewares and forwards the request unless one of them has answered.
func (x *exchange) serve() {
	if x.siteCheck.skips(x.router) {
		x.fail(http.StatusNotFound)
		return
	}

	steps, checked := x.router.steps, x.siteCheck.covers(x.router)
	if checked {
		steps = x.siteCheck.steps(x.router)
	}

	for _, step := range steps {
		if step(x); x.status != 0 {
			return
		}
	}
	if x.restorePath != nil {
		x.restorePath()
	}
	if len(x.router.pools) == 0 {
		x.fail(http.StatusTeapot) // a router without targets answers as Traefik's service noop@internal does
		return
	}
	if checked && x.siteCheck.forward(x) {
		return
	}

	// A short body is read into memory, so that the request can go through a connPool.
	if x.ContentLength > 0 && x.ContentLength <= maxPayload {
		x.payload = make([]byte, x.ContentLength)
		if _, err := io.ReadFull(x.body, x.payload); err != nil {
			x.fail(http.StatusBadRequest)
			return
		}
		x.body = nil
	}
	x.pool = x.choosePool()
	switch s := x.pool.service; {
	case !x.check:
		s.began.Add(1)
		s.open.Add(1)
		defer s.open.Add(-1)
	case s.counted.Load() && len(x.pool.members.Load().backends) == 0: // waiting would wake it
		x.fail(http.StatusForbidden)
		return
	}
	x.forward()
}

// finish releases what the request holds, and records it in the statistics and the access log.
func (x *exchange) finish() {
	if x.body != nil {
		x.body.end()
	}
	for _, release := range x.releases {
		release()
	}
	took, stats := time.Since(x.began), &x.g.unrouted
	if x.router != nil {
		stats = &x.router.service.stats
	}
	if !x.check && !x.maintenance {
		stats.observe(x.status, took)
		if x.router != nil {
			keepIfFailed(x, took)
		}
	}
	if x.g.accessLog != nil {
		x.g.accessLog.add(x, took)
	}
}

// writeHeader adds the headers of the gateway and of the middlewares, and begins the response.
func (x *exchange) writeHeader(status int) {
	h := x.w.Header()
	if alt := x.g.altSvc.Load(); alt != nil && x.TLS != nil && x.ProtoMajor < 3 { // advertise HTTP/3
		h["Alt-Svc"] = *alt
	}
	x.applyResponseHeaders(h)
	if x.check && x.router != nil && x.attempt.Sent.IsZero() && status/100 == 4 {
		h.Set(feed.RefusedHeader, "1")
	}
	if x.ProtoMajor == 1 && x.body != nil && !x.body.ended.Load() {
		// net/http would discard the rest of the body, which the task may still want or the client may never send.
		http.NewResponseController(x.w).EnableFullDuplex()
		h.Set("Connection", "close")
	}
	if x.ProtoMajor < 3 && x.g.draining.Load() {
		h.Set("Connection", "close") // GOAWAY in HTTP/2
	}
	x.status = status
	x.w.WriteHeader(status)
}

func (x *exchange) applyResponseHeaders(h http.Header) {
	if own := h[feed.RequestIDHeader]; len(own) == 0 || !feed.ValidRequestID(own[0]) { // a task may have ids of its own
		h[feed.RequestIDHeader] = x.id[:]
	}
	for _, edit := range slices.Backward(x.edits) {
		edit(x, h)
	}
	if !x.dashboard {
		removeDashboardSetCookies(h) // last, because middlewares and sticky sessions set cookies too
	}
}

// Write writes to the body of the response.
func (x *exchange) Write(p []byte) (int, error) {
	n, err := x.w.Write(p)
	x.sent += int64(n)
	return n, err
}

// fail answers with a status and its text, and with the request's id if it is an error.
func (x *exchange) fail(status int) {
	x.w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	x.writeHeader(status)
	io.WriteString(x, cmp.Or(http.StatusText(status), "Client Closed Request")+"\n")
	if status >= http.StatusBadRequest {
		io.WriteString(x, "Request id: "+x.id[0]+"\n")
	}
}

// failBecause is fail with a reason, which is kept with the request. The visitor does not see it.
func (x *exchange) failBecause(status int, reason string) {
	x.reason = reason
	x.w.Header().Set("Cache-Control", "no-store")
	x.w.Header().Set("X-Content-Type-Options", "nosniff")
	x.fail(status)
}

// failAndTell is failBecause for a reason about which the visitor can do something. It must not contain secrets.
func failAndTell(x *exchange, status int, reason string) {
	x.failBecause(status, reason)
	io.WriteString(x, reason+"\n")
}

// redirect answers with a permanent or temporary redirect, with a status for which clients keep the method.
func (x *exchange) redirect(location string, permanent bool) {
	x.w.Header().Set("Location", location)
	switch get := x.Method == http.MethodGet || x.Method == http.MethodHead; {
	case get && permanent:
		x.fail(http.StatusMovedPermanently)
	case get:
		x.fail(http.StatusFound)
	case permanent:
		x.fail(http.StatusPermanentRedirect)
	default:
		x.fail(http.StatusTemporaryRedirect)
	}
}

func (x *exchange) scheme() string {
	if x.secure {
		return "https"
	}
	return "http"
}

// url returns the URL that the client asked for, with another scheme and port.
func (x *exchange) url(scheme, port string) string {
	host := x.Hostname
	// Hostname is in lower case; keep the client's spelling.
	if len(x.Host) >= len(host) && strings.EqualFold(x.Host[:len(host)], host) {
		host = x.Host[:len(host)]
	}
	if scheme == "https" && port != "443" || scheme == "http" && port != "80" {
		host += ":" + port
	}
	if strings.HasPrefix(x.RequestURI, "/") { // otherwise it is an absolute URL or "*"
		return scheme + "://" + host + x.RequestURI
	}
	return scheme + "://" + host + x.URL.RequestURI()
}
