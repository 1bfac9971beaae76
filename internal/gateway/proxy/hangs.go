package proxy

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gateway/answers"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// countedRoundTrip is roundTrip, and records whether the task answers.
func (x *exchange) countedRoundTrip(b *backend) (*http.Response, error) {
	s, now := x.pool.service, time.Now()
	x.attempt = answers.Request{Client: x.Client, Method: x.Method, Host: x.Hostname, Path: x.Path, Query: x.URL.RawQuery, Sent: now}
	x.attempt.Task, x.attempt.Hung = b.task.Task, &b.hung
	waking := s.counted.Load() && now.Sub(b.added) < x.g.bounds.wait
	if !waking && !x.check && x.body == nil && !isGRPC(x.Header) && !strings.HasPrefix(x.Header.Get("Accept"), "text/event-stream") {
		s.tally.Expect(&x.attempt)
	}
	b.silentSince.CompareAndSwap(0, now.UnixNano())
	resp, err := x.roundTrip(b)
	switch {
	case err == nil:
		b.endSilence()
		s.tally.Forget(&x.attempt) // try counts it
	case x.clientGone():
		s.tally.Abandon(&x.attempt, time.Now())
	default: // forward repeats or counts it
		s.tally.Forget(&x.attempt)
	}
	return resp, err
}

func (b *backend) endSilence() {
	if b.silentSince.Store(0); b.hung.Load() && b.hung.Swap(false) {
		b.log.Info("task no longer hangs", "task", b.task.Task)
	}
}

// findHung starts a check of each task that has been silent since it got a request. It returns the tasks that earlier
// checks have found to hang, and that are avoided because another one works.
func (g *Gateway) findHung(ctx context.Context) (avoided []feed.Outage) {
	for target, p := range g.table.Load().pools {
		backends := p.members.Load().backends
		for _, b := range backends {
			if since := b.silentSince.Load(); since != 0 && time.Since(time.Unix(0, since)) > g.bounds.hang/2 {
				go b.checkHung(ctx, since, g.bounds.hang)
			}
			if b.hung.Load() && slices.ContainsFunc(backends, (*backend).preferred) {
				avoided = append(avoided, feed.Outage{Service: target.Service, Task: b.task.Task, Hung: true})
			}
		}
	}
	return avoided
}

// checkHung tells a task that hangs from one that holds long polls, which answers another request with any status.
func (b *backend) checkHung(ctx context.Context, silentSince int64, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodHead, "/", nil) // the arguments are valid
	req.Header.Set("User-Agent", "skep-gateway")
	req.Close = true
	resp, err := b.send(req, b.upstream.Scheme == labels.SchemeH2C)
	if err == nil {
		resp.Body.Close()
	} else if failure, is := errors.AsType[net.Error](err); is && failure.Timeout() && b.hung.Load() {
		return // its queue of connections has filled up
	}
	if ctx.Err() != context.DeadlineExceeded {
		b.endSilence()
	} else if b.silentSince.Load() == silentSince && !b.hung.Swap(true) {
		b.log.Warn("task accepts requests and answers none", "task", b.task.Task)
	}
}

// preferred reports whether nothing speaks against sending a request to the backend.
func (b *backend) preferred() bool { return !b.unhealthy.Load() && !b.avoided() && !b.hung.Load() }
