package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// maxRepeats bounds how often an idempotent request is sent again, because it may be what makes tasks fail.
const maxRepeats = 2

// forward sends the request to a task and its response to the client. While no task accepts it, it waits.
func (x *exchange) forward() {
	p := x.pool
	w := waiter{x: x, service: p.service}
	defer w.leave()
	if x.asksForStream() {
		var ctx context.Context
		ctx, x.endStream = context.WithCancel(x.Context())
		defer x.endStream()
		x.Request.Request = x.WithContext(ctx)
	}
	for repeats := 0; ; {
		m := p.members.Load()
		if m.closed { // an update has removed the pool: continue with the one that replaces it
			if p = m.successors[x.router.Name]; p == nil {
				x.fail(http.StatusServiceUnavailable)
				return
			}
			continue
		}
		cookie := x.stickyValue(&p.upstream.Sticky)
		if x.check && len(m.backends) > 0 { // it takes no task's turn
			cookie = m.backends[rand.N(len(m.backends))].cookie
		}
		b := p.pick(m, cookie)
		// Wait if no task is healthy or all have failed recently. One that has failed is tried after the wait.
		if b == nil || b.avoided() {
			if !w.wait(m) {
				return
			}
			if len(x.router.pools) > 1 { // another service may have a task
				p = x.choosePool()
			}
			if b == nil {
				continue
			}
		}
		if !b.acquire() {
			continue
		}
		err := x.try(b, cookie, &w)
		if err == nil {
			return
		}
		_, dialFailed := errors.AsType[dialError](err)
		repeatable := isSafe(x.Method) && x.payload == nil && x.body == nil
		// The daemon resets the connections to a lost task, which may come before the update that names it.
		taskFailed := errors.Is(err, errNoResponse) || errors.Is(err, syscall.ECONNRESET) || b.lost()
		switch {
		case x.clientGone() && dialFailed:
			x.failBecause(statusClientGone, m.reason())
		case x.clientGone():
			x.fail(statusClientGone)
		// Nothing was sent and the body is unread, so any request can be tried again.
		case time.Since(x.began)-x.held < x.g.bounds.wait && dialFailed && (x.body == nil || !x.body.touched.Load()):
			continue
		// A keep-alive connection has failed, or the task is gone. The task may have received the request.
		case repeatable && repeats < maxRepeats && taskFailed:
			repeats++
			continue
		default:
			x.g.log.Debug("request failed", "service", x.router.serviceName, "task", b.task.Task, "err", err)
			switch status := x.statusOf(dialFailed); status {
			case http.StatusServiceUnavailable:
				x.failBecause(status, m.reason())
			case http.StatusBadGateway:
				x.failBecause(status, b.noAnswer(err))
			default:
				x.fail(status)
			}
			if x.status == http.StatusBadGateway {
				x.count(b, x.status, time.Now())
				b.countIfCut(x)
			}
		}
		return
	}
}

// statusOf returns the status for a request that got no response. dialFailed means that no task was connected to.
func (x *exchange) statusOf(dialFailed bool) int {
	if x.body != nil && x.body.failure.Load() != nil {
		if _, tooLarge := errors.AsType[*http.MaxBytesError](*x.body.failure.Load()); tooLarge {
			return http.StatusRequestEntityTooLarge
		}
		return http.StatusBadRequest
	}
	if dialFailed {
		return http.StatusServiceUnavailable
	}
	return http.StatusBadGateway
}

// noAnswer says why a request that has reached a task has failed. It does not quote err, which may have what the task sent.
func (b *backend) noAnswer(err error) string {
	switch {
	case b.lost():
		return "The node of the task is down."
	case b.hung.Load():
		return "The task answers no request."
	case errors.Is(err, errNoResponse), errors.Is(err, syscall.ECONNRESET), errors.Is(err, io.EOF):
		return "The task has closed the connection without an answer, as when its process ends."
	}

	return "The task has sent no valid answer in time."
}

// try sends the request to an acquired backend. cookie is the value of the request's sticky cookie.
// If try returns an error, nothing has been written to the client.
func (x *exchange) try(b *backend, cookie string, w *waiter) error {
	release := b.release
	defer func() { release() }()
	resp, err := x.countedRoundTrip(b)
	if x.Context().Err() == nil {
		b.observe(err)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	// If the other version does not answer, the client gets this response.
	if other := otherVersion(x, b, resp.StatusCode); other != nil && x.try(other, other.cookie, w) == nil {
		return nil
	}

	w.leave()
	if sticky := &b.upstream.Sticky; sticky.Name != "" && cookie != b.cookie {
		resp.Header.Add("Set-Cookie", stickyCookie(sticky, b.cookie))
	}
	stream := x.endStream != nil && isStream(resp)
	if stream {
		release = x.watchStream(b, resp)
	}
	x.answered = time.Now()
	if stream || resp.StatusCode < http.StatusOK { // these may end in any way
		x.count(b, resp.StatusCode, x.answered)
	} else {
		defer func() {
			broken := x.truncated && !x.clientGone()
			if broken {
				b.countIfCut(x)
			}
			if broken && !b.retired.Load() {
				resp.StatusCode = http.StatusBadGateway
			}
			x.count(b, resp.StatusCode, x.answered)
		}()
	}
	if resp.StatusCode < http.StatusOK {
		return x.tunnel(resp)
	}
	x.respond(resp)
	return nil
}

// roundTrip sends the request through the backend's connPool if that can carry it, and otherwise through net/http.
func (x *exchange) roundTrip(b *backend) (*http.Response, error) {
	host := x.Host
	if b.upstream.RewriteHost || host == "" {
		host = b.address
	}
	if b.upstream.Scheme == labels.SchemeHTTP && x.body == nil && x.upgrade == "" && !isGRPC(x.Header) {
		return b.direct.roundTrip(outgoing{x.Request.Request, host, x.payload, x})
	}
	req := (&http.Request{
		Method: x.Method, Host: host, Header: x.Header.Clone(), Trailer: x.Trailer,
		URL: &url.URL{Path: x.URL.Path, RawPath: x.URL.RawPath, RawQuery: x.URL.RawQuery, ForceQuery: x.URL.ForceQuery},
	}).WithContext(x.Context())
	if x.body != nil {
		req.Body, req.ContentLength = x.body, x.ContentLength
		detach := x.body.sendTo(b.alive)
		defer detach()
	} else if x.payload != nil {
		req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(x.payload)), x.ContentLength
	}
	if req.Header["User-Agent"] == nil {
		req.Header["User-Agent"] = []string{""} // or net/http sends its own
	}
	if x.upgrade != "" {
		req.Header["Connection"], req.Header["Upgrade"] = []string{"Upgrade"}, []string{x.upgrade}
		return b.send(req, false)
	}
	h2c := b.upstream.Scheme == labels.SchemeH2C || isGRPC(x.Header)
	if x.body == nil {
		return x.sendWithHints(b, req, h2c)
	}
	return b.send(req, h2c)
}

// isGRPC reports whether a request is gRPC, which needs HTTP/2. It is false for gRPC-Web, which works over HTTP/1.1.
func isGRPC(h http.Header) bool {
	rest, is := strings.CutPrefix(h.Get("Content-Type"), "application/grpc")
	return is && !strings.HasPrefix(rest, "-")
}

// stickyValue returns the value of the request's sticky cookie, or "".
func (x *exchange) stickyValue(sticky *route.Cookie) string {
	if sticky.Name != "" {
		if c, err := x.Cookie(sticky.Name); err == nil {
			return c.Value
		}
	}
	return ""
}

// stickyCookie returns the value of the Set-Cookie header that binds the client to a task.
func stickyCookie(sticky *route.Cookie, value string) string {
	c := http.Cookie{
		Name: sticky.Name, Value: value, Path: sticky.Path, Domain: sticky.Domain, MaxAge: sticky.MaxAge,
		Secure: sticky.Secure, HttpOnly: sticky.HTTPOnly,
		SameSite: map[string]http.SameSite{"none": http.SameSiteNoneMode, "lax": http.SameSiteLaxMode, "strict": http.SameSiteStrictMode}[sticky.SameSite],
	}
	return c.String()
}

// waiter is the state of a request that waits for a task.
type waiter struct {
	x       *exchange
	service *service
	counted bool          // between enter and leave
	step    time.Duration // the last pause between attempts, which grows
}

// Steps between the attempts of a waiting request.
const (
	firstStep   = 5 * time.Millisecond
	longestStep = 100 * time.Millisecond
)

// wait returns true when the members have changed or it is time for another attempt. If the request cannot wait any
// longer, wait answers the client with an error and returns false.
func (w *waiter) wait(m *members) bool {
	x, g := w.x, w.x.g
	if now := w.service.maintenance.Load(); now.On && x.siteCheck == nil {
		x.sendMaintenancePage(now.Page)
		return false
	}

	left := g.bounds.wait + x.held - time.Since(x.began)
	if w.service.interrupted.Load() && len(m.backends) == 0 {
		left = g.bounds.updateWait - time.Since(x.began)
		defer func() { x.held = time.Since(x.began) }() // the new task gets the usual time to listen
	}
	// Give up if too many requests wait, if the time is up, or if the router's only pool is stopped or has never worked.
	inVain := len(x.router.pools) <= 1 && (w.service.stopped.Load() || m.hopeless(2*g.bounds.wait))
	if !w.counted && !w.enter() || left <= 0 || inVain {
		x.w.Header().Set("Retry-After", "5")
		x.failBecause(http.StatusServiceUnavailable, m.reason())
		return false
	}
	// Poll if a backend may recover or another pool may get one: m.replaced signals neither.
	if len(m.backends) > 0 || len(x.router.pools) > 1 {
		w.step = min(max(firstStep, w.step*3/2), longestStep)
		left = min(left, w.step)
	}
	select {
	case <-m.replaced:
	case <-time.After(left):
	case <-x.Context().Done():
		x.failBecause(statusClientGone, m.reason())
		return false
	}
	return true
}

// enter counts the request as waiting, and reports whether there is room for it. It counts even if there is none, so
// leave must follow in both cases.
func (w *waiter) enter() bool {
	g := w.x.g
	w.counted = true
	total, ofService := g.waiting.Add(1), w.service.waiting.Add(1)
	if ofService == 1 {
		signal(g.reportNow) // the service may be scaled to zero
	}
	return total <= g.bounds.allWaiting && ofService <= g.bounds.waiting
}

func (w *waiter) leave() {
	if w.counted {
		w.counted = false
		w.x.g.waiting.Add(-1)
		w.service.waiting.Add(-1)
	}
}
