package proxy

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// streamGrace is how long a task that may stop has to close its streams itself.
const streamGrace = time.Second

// asksForStream reports whether the request opens a tunnel or subscribes to events. Neither ends by itself, and their
// clients reconnect.
func (x *exchange) asksForStream() bool {
	return x.upgrade != "" || x.Method == http.MethodGet && strings.HasPrefix(x.Header.Get("Accept"), "text/event-stream")
}

// isStream reports whether a response opens a tunnel (101 Switching Protocols) or a stream of server-sent events.
func isStream(resp *http.Response) bool {
	return resp.StatusCode < http.StatusOK || strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream")
}

// watchStream releases b, since a stream does not delay the stop of its task. It ends the stream in two cases, in which
// it would hold up a successor: a gateway has drained for streamDrainTime; or b is retired with no other backend left,
// its requests have ended, and streamGrace has passed. Maintenance ends it too. x.endStream must be set, and the caller
// must call release instead of b.release.
func (x *exchange) watchStream(b *backend, resp *http.Response) (release func()) {
	b.openStreams.Add(1)
	b.release()

	end := func() {
		x.endStream()
		if resp.StatusCode < http.StatusOK { // a tunnel outlives the context of its request
			resp.Body.Close()
		}
	}
	open, cancel := context.WithCancel(context.Background()) // ends with the stream
	detachGateway := context.AfterFunc(x.g.streams, end)
	detachService := context.AfterFunc(x.pool.service.maintenance.Load().streams, end)
	detachBackend := context.AfterFunc(b.streams, func() {
		select {
		case <-b.drained:
		case <-open.Done():
		}
		if poll.Sleep(open, streamGrace) == nil {
			end()
		}
	})

	return func() {
		cancel()
		detachGateway()
		detachService()
		detachBackend()
		b.openStreams.Add(-1)
	}
}
