package proxy

import (
	"errors"
	"io"
	"net/http"
	"os"
	"testing"
	"time"
)

func TestTheLastTaskWaitsForRequestsButNotForStreams(t *testing.T) {
	gate := newGate()
	f := start(t, plainSite, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/slow":
			gate.serve(w, r)
		case "/events":
			w.Header().Set("Content-Type", "text/event-stream")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		default:
			echoAfterEOF(w, r)
		}
	})
	tunnel, events := f.connect(), f.connect()
	f.check(tunnel.send(rawUpgrade), 101, "")
	io.WriteString(events, "GET /events HTTP/1.1\r\nHost: a.test\r\nAccept: text/event-stream\r\n\r\n")
	must(events.reader.ReadByte())
	slow := f.getLater("http://a.test/slow")
	<-gate.arrived
	f.set(f.service("web", plainSite))
	f.awaitApplied("2 [task1]")
	gate.open()
	f.check(<-slow, 200, "old")
	f.awaitApplied("2 []")
	for _, c := range []rawConn{tunnel, events} {
		if _, err := io.ReadAll(c.reader); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("a stream stays open")
		}
	}
}

func TestAStreamDoesNotKeepItsTask(t *testing.T) {
	f := start(t, plainSite, echoAfterEOF)
	f.check(f.connect().send(rawUpgrade), 101, "")

	f.set(f.service("web", plainSite, f.task(says("new"))))
	f.awaitApplied("2 []")
}

func TestRequestsAreHeldWhileAnUpdateInterruptsASite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(g *Gateway) { g.bounds.wait = 0 })
	interrupted := f.service("web", plainSite)
	interrupted.Interrupted = true
	f.set(interrupted)
	held := f.getLater("http://a.test/")
	f.await("a waiting request", func() bool { return f.g.waiting.Load() == 1 })
	f.set(f.service("web", plainSite, f.task(says("new"))))
	f.check(<-held, 200, "new")

	f.set(interrupted)
	held = f.getLater("http://a.test/")
	f.await("a waiting request", func() bool { return f.g.waiting.Load() == 1 })
	f.set(f.service("web", plainSite)) // the update has failed
	f.check(<-held, 503, "")

	f = newFixture(t, func(g *Gateway) { g.bounds.updateWait = time.Millisecond })
	f.set(interrupted)
	f.check(f.get("http://a.test/"), 503, "")
}
