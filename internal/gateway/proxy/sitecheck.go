package proxy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"syscall"

	"github.com/skep-dev/skep/internal/gateway/crawl"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
	"github.com/skep-dev/skep/internal/specs/route"
)

// checkClient is the client that a task sees in a check. RFC 5737 reserves the address, so an application treats it as
// a stranger and not as its own host.
const checkClient = "192.0.2.1:1"

// checkedTask is a feed.SiteCheck in progress.
type checkedTask struct {
	feed.SiteCheck
	g *Gateway

	mu       sync.Mutex
	backends map[*pool]*backend
}

// siteCheck is the transport for one page of a check. Its requests never leave the gateway before they go to the task.
type siteCheck struct {
	*checkedTask
	kind feed.PageKind // empty for the first page

	guarded bool          // a login or a password was skipped
	skipped bool          // see skips
	end     feed.VisitEnd // why the last request got no answer from the task, or ""
	backend *backend      // that of the last request to the task, or nil
}

// check runs a check, and sends its result to the daemon. current means that the gateway has the routes that it is for.
func (g *Gateway) check(ctx context.Context, check feed.SiteCheck, current bool) {
	answer := feed.SiteAnswer{ID: check.ID, Visit: feed.Visit{End: feed.VisitUnreachable}}
	if current {
		answer.Visit = g.visitTask(ctx, check)
	}

	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	if err := g.config.Source.Checked(call, answer); err != nil {
		g.log.Debug("check not reported", "err", err)
	}
}

// visitTask requests the first page of a check from its task, and crawls that page if the check asks for it.
func (g *Gateway) visitTask(ctx context.Context, check feed.SiteCheck) feed.Visit {
	task := &checkedTask{SiteCheck: check, g: g, backends: map[*pool]*backend{}}
	defer task.close()

	var body bytes.Buffer
	c := &siteCheck{checkedTask: task}
	first := visit.Client{Transport: c, Body: &body}.Get(ctx, check.URL)
	first.End, first.Guarded = cmp.Or(c.end, first.End), c.guarded

	// Servers of WebSockets differ in the status with which they ask for an upgrade.
	if first.Status == http.StatusBadRequest && first.Header.Get("Sec-Websocket-Version") != "" {
		first.Status = http.StatusUpgradeRequired
	}
	if c.backend != nil && mayBeGRPC(first) {
		if status := callGRPC(ctx, c.backend, check.URL); status != 0 {
			first.Visit = feed.Visit{End: feed.VisitComplete, Status: status, GRPC: true}
		}
	}

	if check.Crawl {
		crawler := crawl.Crawler{Transport: task.transport, Only: check.Pages}
		first.Crawl = crawler.Run(ctx, first, body.Bytes())
	}

	return first.Visit
}

// transport returns the transport for a further page.
func (t *checkedTask) transport(kind feed.PageKind) crawl.Transport {
	return &siteCheck{checkedTask: t, kind: kind}
}

// backendIn returns the task as a backend of a pool. The requests of a check share its connections.
func (t *checkedTask) backendIn(p *pool) *backend {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.backends[p] == nil {
		upstream := p.upstream
		upstream.Health = route.HealthCheck{}
		t.backends[p] = newBackend(t.Task, &upstream, p.service.network, slog.New(slog.DiscardHandler))
	}

	return t.backends[p]
}

// close closes the connections to the task. All requests must have ended.
func (t *checkedTask) close() {
	for _, b := range t.backends {
		b.retire()
	}
}

// Outcome implements crawl.Transport.
func (c *siteCheck) Outcome() crawl.Outcome {
	return crawl.Outcome{Skipped: c.skipped, Guarded: c.guarded, End: c.end}
}

// RoundTrip implements http.RoundTripper. The handler ends before the body of the response is closed.
func (c *siteCheck) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(req.Context())
	in := req.Clone(ctx)
	in.Host, in.RequestURI, in.RemoteAddr, in.Body = req.URL.Host, req.URL.RequestURI(), checkClient, http.NoBody
	in.Proto, in.ProtoMajor, in.ProtoMinor = "HTTP/1.1", 1, 1
	if req.URL.Scheme == "https" {
		in.TLS = &tls.ConnectionState{ServerName: req.URL.Hostname(), HandshakeComplete: true}
	}

	body, out := io.Pipe()
	w := &pipeResponse{PipeWriter: out, header: http.Header{}, began: make(chan *http.Response, 1)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		out.CloseWithError(c.serve(w, in))
	}()

	stop := func() error {
		cancel()
		body.Close()
		<-done
		return nil
	}

	select {
	case resp := <-w.began:
		resp.Request, resp.Body = req, bodyCloser{body, stop}
		return resp, nil
	case <-ctx.Done():
		stop()
		return nil, context.Cause(req.Context())
	}
}

// serve handles a request of the check, and returns an error if the response breaks off.
func (c *siteCheck) serve(w *pipeResponse, r *http.Request) (err error) {
	defer func() {
		switch p := recover(); p {
		case nil:
		case http.ErrAbortHandler:
			err = io.ErrUnexpectedEOF
		default:
			panic(p)
		}
	}()

	c.g.serveRequest(w, r, c)
	return nil
}

// covers reports whether a request of a check is for the checked service. After a redirect it may be for another one,
// whose guards apply.
func (c *siteCheck) covers(r *router) bool {
	return c != nil && r.service.id == c.Service
}

// skips reports whether a request of a crawl is not to be made. Another service may not have been updated yet, so its
// answer says nothing. Behind a guard no crawler is expected, so links with effects may lack their marks there.
func (c *siteCheck) skips(r *router) bool {
	if c == nil || c.kind != feed.PageLink && c.kind != feed.PageAsset {
		return false
	}

	private := c.kind == feed.PageLink && slices.ContainsFunc(r.guards, admitsOnlySome)
	c.skipped = private || !c.covers(r) || !slices.ContainsFunc(r.pools, c.isOwn)

	return c.skipped
}

func (c *siteCheck) isOwn(p *pool) bool { return p.service.id == c.Service }

// identifies reports whether a middleware asks who the user is.
func identifies(m route.Middleware) bool {
	switch m.(type) {
	case *route.Login, *route.BasicAuth, *route.ForwardAuth:
		return true
	}

	return false
}

// admitsOnlySome reports whether a middleware keeps the public out.
func admitsOnlySome(m route.Middleware) bool {
	_, isList := m.(*route.AllowList)
	return isList || identifies(m)
}

// steps returns the middlewares of a router without those that can refuse a request, since they would make all versions
// of a site look alike.
func (c *siteCheck) steps(r *router) []step {
	c.guarded = c.guarded || slices.ContainsFunc(r.guards, identifies)
	return newSteps(slices.DeleteFunc(slices.Clone(r.Middlewares), isBarrier), r.service.network)
}

// isBarrier reports whether a middleware is a guard. A redirect is none, although it answers in place of the task.
func isBarrier(m route.Middleware) bool {
	_, redirects := m.(*route.RedirectRegex)
	return route.Guards(m) && !redirects
}

// forward sends a request to the checked task, and reports whether the router leads to its service.
func (c *siteCheck) forward(x *exchange) bool {
	at := slices.IndexFunc(x.router.pools, c.isOwn)
	if at < 0 {
		return false
	}
	x.pool = x.router.pools[at]

	c.backend = c.backendIn(x.pool)
	c.backend.acquire()
	err := x.try(c.backend, "", &waiter{x: x})
	if err == nil {
		return true
	}

	c.end = feed.VisitUnanswered
	if errors.Is(err, syscall.ECONNREFUSED) {
		c.end = feed.VisitClosed
	}
	x.fail(http.StatusBadGateway)

	return true
}

// pipeResponse is an http.ResponseWriter whose response is read in the same process.
type pipeResponse struct {
	*io.PipeWriter
	header http.Header
	began  chan *http.Response // gets the status and the header
	sent   bool
}

func (w *pipeResponse) Header() http.Header { return w.header }

func (w *pipeResponse) Flush() {}

func (w *pipeResponse) WriteHeader(status int) {
	if status >= http.StatusOK && !w.sent {
		w.sent = true
		w.began <- &http.Response{StatusCode: status, Header: w.header.Clone(), ContentLength: -1}
	}
}

// bodyCloser is a body with another Close.
type bodyCloser struct {
	io.Reader
	close func() error
}

func (b bodyCloser) Close() error { return b.close() }
