package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"syscall"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// checkClient is the client that a task sees in a check. RFC 5737 reserves the address, so an application treats it as
// a stranger and not as its own host.
const checkClient = "192.0.2.1:1"

// siteCheck is a feed.SiteCheck in progress. It is the transport of the visit, whose requests never leave the gateway
// before they go to the task.
type siteCheck struct {
	feed.SiteCheck
	g *Gateway

	guarded bool          // a guard of the route was skipped
	end     feed.VisitEnd // why the last request got no answer from the task, or ""
}

// check runs a check, and sends its result to the daemon. current means that the gateway has the routes that it is for.
func (g *Gateway) check(ctx context.Context, check feed.SiteCheck, current bool) {
	answer := feed.SiteAnswer{ID: check.ID, Visit: feed.Visit{End: feed.VisitUnreachable}}
	if current {
		c := &siteCheck{SiteCheck: check, g: g}
		answer.Visit = visit.Through(ctx, c, check.URL)
		answer.Guarded = c.guarded
		if c.end != "" {
			answer.End = c.end
		}
	}

	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	if err := g.config.Source.Checked(call, answer); err != nil {
		g.log.Debug("check not reported", "err", err)
	}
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

// steps returns the middlewares of a router without those that can refuse a request, since they would make all versions
// of a site look alike.
func (c *siteCheck) steps(r *router) []step {
	c.guarded = c.guarded || len(r.guards) > 0
	return newSteps(slices.DeleteFunc(slices.Clone(r.Middlewares), isBarrier), r.service.network)
}

// isBarrier reports whether a middleware is a guard. A redirect is none, although it answers in place of the task.
func isBarrier(m route.Middleware) bool {
	_, redirects := m.(*route.RedirectRegex)
	return route.Guards(m) && !redirects
}

// forward sends a request to the checked task, and reports whether the router leads to its service.
func (c *siteCheck) forward(x *exchange) bool {
	at := slices.IndexFunc(x.router.pools, func(p *pool) bool { return p.service.id == c.Service })
	if at < 0 {
		return false
	}
	x.pool = x.router.pools[at]

	upstream := x.pool.upstream
	upstream.Health = route.HealthCheck{}
	b := newBackend(c.Task, &upstream, x.pool.service.network, slog.New(slog.DiscardHandler))
	defer b.retire()

	b.acquire()
	err := x.try(b, "", &waiter{x: x})
	if err == nil {
		return true
	}

	_, dialFailed := errors.AsType[dialError](err)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		c.end = feed.VisitClosed
	case upstream.Scheme != labels.SchemeHTTP && !dialFailed && !x.clientGone(): // a gRPC server need not answer a GET
		c.end = feed.VisitRefused
	default:
		c.end = feed.VisitUnanswered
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
