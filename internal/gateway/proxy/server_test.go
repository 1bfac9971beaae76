package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestListensAfterACompleteUpdateAndOutlastsTheDaemon(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	web := []feed.Service{f.service("web", plainSite, f.task(says("web")))}
	f.update(feed.Update{Services: web})
	f.updates <- nil
	f.update(feed.Update{Services: web})
	select {
	case <-f.g.Listening():
		t.Fatal("listens before a complete update")
	default:
	}
	f.update(feed.Update{Complete: true, Services: web})
	<-f.g.Listening()
	f.updates <- nil
	f.check(f.get("http://a.test/"), 200, "web")
}

func TestDrainAnswersOpenRequestsAndTheLastOneOfAKeptConnection(t *testing.T) {
	gate := newGate()
	f := start(t, bothPorts, gate.serve, func(g *Gateway) { g.bounds.lastCall = feed.DrainTime })
	kept := f.connect()
	f.check(kept.send(rawGet), 200, "old")
	slow := f.getLater("https://a.test/slow")
	<-gate.arrived
	f.stop()
	f.await("a closed port", func() bool {
		conn, err := net.Dial("tcp", "127.0.0.1:"+f.g.ports.http)
		if err == nil {
			conn.Close()
		}
		return err != nil
	})
	last := kept.send(rawGet)
	if f.check(last, 200, "old"); !last.Close {
		t.Error("the connection is kept")
	}
	gate.open()
	f.check(<-slow, 200, "old")
	f.await("the end of the HTTP/2 connection", func() bool { return f.g.connections.Load() == 0 })
}

func TestDrainEndsStreamsBeforeRequests(t *testing.T) {
	f := start(t, plainSite, echoAfterEOF, func(g *Gateway) { g.bounds.streamDrain = 50 * time.Millisecond })
	c := f.connect()
	f.check(c.send(rawUpgrade), 101, "")
	f.stop()
	if _, err := io.ReadAll(c.reader); err != nil {
		t.Error(err)
	}
}

// reportedCuts is a leader that adds up the requests that were cut.
type reportedCuts struct{ atomic.Uint32 }

func (r *reportedCuts) Call(_ context.Context, _ string, request, _ any) error {
	if report, is := request.(feed.RequestReport); is {
		r.Add(report.Services["web"].Cut)
	}
	return nil
}

func TestRequestsThatOutlastTheDrainAreReportedAsCut(t *testing.T) {
	gate, cuts := newGate(), &reportedCuts{}
	f := start(t, plainSite, gate.serve, func(g *Gateway) { g.bounds.drain, g.config.Leader = 50*time.Millisecond, cuts })
	slow := f.getLater("http://a.test/slow")
	<-gate.arrived

	f.stop()
	<-f.stopped
	<-slow
	if n := cuts.Load(); n != 1 {
		t.Errorf("%d requests were reported as cut, want 1", n)
	}
}

func TestNoRequestIsLostWhileTasksAndTheGatewayAreReplaced(t *testing.T) {
	graceful := func(g *Gateway) { g.bounds = New(Config{}).bounds }
	f := start(t, plainSite, says("ok"), graceful)
	var served atomic.Int64
	var done atomic.Bool
	var clients sync.WaitGroup
	for i := range 8 {
		request := "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1\r\n\r\nx"
		if i%2 == 0 {
			request = "GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n"
		}
		clients.Go(func() {
			for !done.Load() && !t.Failed() {
				c := f.connect()
				for kept := true; kept && !done.Load() && !t.Failed(); served.Add(1) {
					a := c.send(request)
					f.check(a, 200, "ok")
					kept = !a.Close
				}
				c.Close()
			}
		})
	}
	defer clients.Wait()
	defer done.Store(true)
	progress := func() {
		target := served.Load() + 100
		f.await("more requests", func() bool { return served.Load() > target })
	}
	for range 5 {
		progress()
		f.set(f.service("web", plainSite, f.task(says("ok"))))
	}
	next := newFixture(t, func(g *Gateway) {
		g.config.HTTP, g.config.HTTPS = "127.0.0.1:"+f.g.ports.http, "127.0.0.1:"+f.g.ports.https
	})
	next.set(next.service("web", plainSite, next.task(says("ok"))))
	progress()
	f.stop()
	<-f.stopped
	progress()
	done.Store(true)
	f.await("HTTP/3 at the next gateway", func() bool { return next.g.altSvc.Load() != nil })
}

func TestConnectionsBeyondTheLimitAreClosed(t *testing.T) {
	f := start(t, plainSite, says("ok"), func(g *Gateway) { g.bounds.connections = 1 })
	first := f.connect()
	f.check(first.send(rawGet), 200, "ok")
	if _, err := f.connect().reader.ReadByte(); err != io.EOF {
		t.Errorf("reading from the second connection: %v, want its end", err)
	}
	first.Close()
	f.await("no connections", func() bool { return f.g.connections.Load() == 0 })
	f.check(f.connect().send(rawGet), 200, "ok")
}

func TestABodyThatStallsIsRefused(t *testing.T) {
	f := start(t, plainSite, func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) },
		func(g *Gateway) { g.bounds.stall = 50 * time.Millisecond })
	for _, length := range []string{"10", "100000"} {
		c := f.connect()
		if a := c.send("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: " + length + "\r\n\r\nx"); a.StatusCode < 400 {
			t.Errorf("one of %s bytes: %+v, want an error status", length, a)
		}
	}
}
