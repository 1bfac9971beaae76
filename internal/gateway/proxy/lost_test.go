package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// lose replaces the tasks of the service "web" with one that answers "new", and reports a task as lost.
func (f *fixture) lose(labels string, task feed.Backend) {
	web := f.service("web", labels, f.task(says("new")))
	web.Lost = []string{task.Task}
	f.set(web)
}

func TestRequestsAtALostTaskEndOrGoToAnother(t *testing.T) {
	t.Parallel()
	post := func(length, sent int) string {
		return "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: " + strconv.Itoa(length) + "\r\n\r\n" + strings.Repeat("x", sent)
	}
	const chunk = "POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n"
	const h2c = "skep.http.scheme=h2c"

	for name, c := range map[string]struct {
		labels, request string
		retiredBefore   bool
		status          int
	}{
		"GET":                          {"", rawGet, false, 200},
		"GET over HTTP/2":              {h2c, rawGet, false, 200},
		"GET at a task being replaced": {"", rawGet, true, 200},
		"short POST":                   {"", post(1, 1), false, 502},
		"POST of 20 kB":                {"", post(20_000, 20_000), false, 502},
		"upload that pauses":           {"", post(20_000, 10_000), false, 502},
		"upload over HTTP/2":           {h2c, post(20_000, 10_000), false, 502},
		"upload of unknown length":     {"", chunk, false, 502},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, labels := newFixture(t), plainSite+c.labels
			arrived := make(chan struct{})
			silent := f.task(func(http.ResponseWriter, *http.Request) {
				close(arrived)
				<-t.Context().Done()
			})
			f.set(f.service("web", labels, silent))

			client := f.connect()
			io.WriteString(client, c.request)
			<-arrived
			if c.retiredBefore {
				f.set(f.service("web", labels, f.task(says("new"))))
			}
			f.lose(labels, silent)

			f.check(client.send(""), c.status, "new")
			if cut := f.g.table.Load().services[0].stats.cut.Load(); (cut == 1) != (c.status == 502) {
				t.Errorf("%d requests are counted as cut", cut)
			}
		})
	}
}

// stalledNetwork accepts clients on the loopback. Its first dial never completes.
type stalledNetwork struct {
	dialing chan struct{}
	used    atomic.Bool
}

func (*stalledNetwork) Listen(address string) (net.Listener, error) {
	return net.Listen("tcp", address)
}

func (n *stalledNetwork) Dial(ctx context.Context, address string, userTimeout time.Duration) (net.Conn, error) {
	if n.used.Swap(true) {
		return dialSocket(ctx, address, userTimeout)
	}

	close(n.dialing)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAPostThatDialsALostTaskGoesToAnother(t *testing.T) {
	t.Parallel()
	network := &stalledNetwork{dialing: make(chan struct{})}
	f := newFixture(t, func(g *Gateway) { g.config.Network = network })
	silent := f.silentTask()
	f.set(f.service("web", plainSite, silent))

	answered := make(chan answer)
	go func() { answered <- f.do("POST", "http://a.test/", strings.NewReader(strings.Repeat("x", 20_000))) }()
	<-network.dialing
	f.lose(plainSite, silent)

	f.check(<-answered, 200, "new")
}

func TestAStreamAtALostTaskEnds(t *testing.T) {
	f := start(t, plainSite, echoAfterEOF)
	task, tunnel := f.backends()[0].task, f.connect()
	f.check(tunnel.send(rawUpgrade), 101, "")
	f.set(f.service("web", plainSite, f.task(says("new"))))
	f.awaitApplied("2 []")

	f.lose(plainSite, task)
	if _, err := io.ReadAll(tunnel.reader); err != nil {
		t.Error(err)
	}
}

func TestAGetWhoseNewConnectionIsResetIsRepeated(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var wasReset atomic.Bool
	f.set(f.service("web", plainSite, f.rawTask(func(conn net.Conn, _ *http.Request, _ int) {
		if !wasReset.Swap(true) {
			conn.(*net.TCPConn).SetLinger(0)
			conn.Close()
		}
		io.WriteString(conn, rawOK)
	})))

	f.check(f.get("http://a.test/"), 200, "ok")
}
