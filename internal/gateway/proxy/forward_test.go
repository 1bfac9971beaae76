package proxy

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

const rawOK = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

func TestRequestWakesAServiceAndWaitsUntilItListens(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.set(f.service("web", plainSite))
	done := make(chan answer)
	go func() { done <- f.do("POST", "http://a.test/", io.MultiReader(strings.NewReader("body"))) }()
	if load := <-f.reports; load.Service != "web" || load.Open != 1 {
		t.Errorf("reported %+v", load)
	}
	task := f.silentTask()
	f.set(f.service("web", plainSite+"skep.http.sticky=true", task)) // the request moves to a new pool
	f.await("a refused connection", f.backends()[0].avoided)
	f.serveOn(f.listenAs(task), &http.Server{Handler: http.HandlerFunc(echo)})
	f.check(<-done, 200, "/body")
}

// backends returns those of the first router.
func (f *fixture) backends() []*backend {
	return f.g.table.Load().byHost["a.test"][0].pools[0].members.Load().backends
}

func TestWaitingIsBoundedInTime(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(g *Gateway) { g.bounds.wait = 30 * time.Millisecond })
	f.set(f.service("web", plainSite))
	f.check(f.get("http://a.test/"), 503, "", "Retry-After: 5")
	f.set(f.service("web", plainSite, f.silentTask()))
	f.check(f.get("http://a.test/"), 503, "")
}

func TestWaitingIsBoundedInNumberAndEndsWithTheService(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(g *Gateway) { g.bounds.waiting = 1 })
	f.set(f.service("web", plainSite))
	first := f.getLater("http://a.test/")
	<-f.reports
	f.check(f.get("http://a.test/"), 503, "")
	f.update(feed.Update{Removed: []string{"web"}})
	f.check(<-first, 503, "")
	f.await("no waiting request", func() bool { return f.g.waiting.Load() == 0 })
}

func TestCountedServicesReportRequestsThatPassed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	web := f.service("web", plainSite+"skep.http.max-body=1", f.task(echo))
	web.Counted = true
	f.set(web, f.service("other", "r.b.rule=Host('b.test')", f.task(echo)))
	f.get("http://b.test/")
	f.do("PUT", "http://a.test/", strings.NewReader("large"))
	f.get("http://a.test/")
	if load := <-f.reports; load.Service != "web" || load.Requests != 1 {
		t.Errorf("reported %+v", load)
	}
}

func TestTasksTakeTurnsAndUnreachableOnesAreSkipped(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.set(f.service("web", plainSite, f.task(says("a")), f.silentTask(), f.task(says("b"))))
	got := ""
	for range 20 {
		got += f.do("POST", "http://a.test/", strings.NewReader("x")).body
	}
	if len(got) != 20 || strings.Count(got, "a") < 9 || strings.Count(got, "b") < 9 {
		t.Errorf("answers %q", got)
	}
}

func TestLostHostsAreAvoided(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	lost := f.silentTask()
	l := must(listen(t.Context(), net.JoinHostPort(lost.Addr.String(), f.taskPort())))
	defer l.Close()
	// With a full accept queue it does not answer a SYN, like a lost host.
	if err := control(must(l.SyscallConn()), func(fd int) error { return syscall.Listen(fd, 0) }); err != nil {
		t.Fatal(err)
	}
	defer must(net.Dial("tcp", l.Addr().String())).Close()
	f.set(f.service("web", plainSite, lost, f.task(says("alive"))))
	for range 20 { // the client's timeout would not be enough to try the lost one each time
		f.check(f.get("http://a.test/"), 200, "alive")
	}
	if !f.backends()[0].avoided() {
		t.Error("the lost host is not avoided")
	}
}

func TestSilentKeptConnectionsMakeABackendAvoided(t *testing.T) {
	b := newBackend(feed.Backend{}, &route.Upstream{}, nil, New(Config{}).log)
	if b.observe(io.EOF); b.avoided() {
		t.Error("avoided after a closed connection")
	}
	if b.observe(&net.OpError{Err: syscall.ETIMEDOUT}); !b.avoided() {
		t.Error("not avoided after a timeout")
	}
}

func TestOnlySafeRequestsAreRepeated(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var dropped atomic.Int32
	f.set(f.service("web", plainSite, f.rawTask(func(conn net.Conn, r *http.Request, n int) {
		if n == 2 || r.URL.Path == "/crash" {
			dropped.Add(1)
			conn.Close()
		}
		io.WriteString(conn, rawOK)
	})))
	c := f.connect()
	const post = "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1\r\n\r\nx"
	f.check(c.send("GET /crash HTTP/1.1\r\nHost: a.test\r\n\r\n"), 502, "")
	f.check(c.send(rawGet), 200, "ok")
	f.check(c.send(rawGet), 200, "ok")
	f.check(c.send(post), 502, "")
	f.check(c.send(post), 200, "ok")
	const chunked = "POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n"
	f.check(c.send(chunked), 200, "ok")
	f.check(c.send(chunked), 502, "")
	if dropped.Load() != 4 {
		t.Errorf("%d requests were dropped, want 4", dropped.Load())
	}
}

func TestUnsolicitedDataIsNoResponse(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const forged = "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nforged"
	late := make(chan net.Conn, 1)
	f.set(f.service("web", plainSite, f.rawTask(func(conn net.Conn, r *http.Request, _ int) {
		io.WriteString(conn, map[string]string{
			"/": rawOK, "/late": rawOK, "/extra": rawOK + forged, "/hints": "HTTP/1.1 103 Early Hints\r\n\r\n" + rawOK,
			"/switch": "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n",
			"/huge":   "HTTP/1.1 200 OK\r\nA: " + strings.Repeat("a", maxResponseHeader) + "\r\n\r\n",
		}[r.URL.Path])
		if r.URL.Path == "/late" {
			late <- conn
		}
	})))
	f.check(f.get("http://a.test/extra"), 200, "ok", "Content-Type: ")
	f.check(f.get("http://a.test/late"), 200, "ok")
	io.WriteString(<-late, forged)
	f.check(f.get("http://a.test/"), 200, "ok")
	f.check(f.get("http://a.test/hints"), 200, "ok")
	f.check(f.get("http://a.test/switch"), 502, "")
	f.check(f.get("http://a.test/huge"), 502, "")
}

func TestStickySessions(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const labels = plainSite + "skep.http.sticky=true"
	tasks := map[string]feed.Backend{"a": f.task(says("a")), "b": f.task(says("b"))}
	f.set(f.service("web", labels, tasks["a"], tasks["b"]))
	first := f.get("http://a.test/")
	cookie := "Cookie: skep-web=" + first.Cookies()[0].Value
	for range 3 {
		f.check(f.get("http://a.test/", cookie), 200, first.body, "Set-Cookie: ")
	}
	f.set(f.service("web", labels, f.task(says("c"))))
	if a := f.get("http://a.test/", cookie); a.body != "c" || len(a.Cookies()) != 1 {
		t.Errorf("after the task has gone: %q with %v", a.body, a.Cookies())
	}
}

func TestUnhealthyTasksGetNoRequests(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var healthy atomic.Bool
	f.set(f.service("web", "r.a.rule=Host('a.test')\ns.s.loadbalancer.healthcheck.path=/up\ns.s.loadbalancer.healthcheck.interval=10ms",
		f.task(func(w http.ResponseWriter, _ *http.Request) {
			if !healthy.Load() {
				w.WriteHeader(500)
			}
		})))
	f.await("a failed check", f.backends()[0].unhealthy.Load)
	waiting := f.getLater("http://a.test/")
	<-f.reports
	healthy.Store(true)
	f.check(<-waiting, 200, "")
}

func TestSchemesOfTasks(t *testing.T) {
	f := start(t, plainSite+"skep.http.scheme=h2c", echo)
	f.check(f.do("PUT", "http://a.test/", strings.NewReader("x")), 200, "/x", "Got-Proto: HTTP/2.0")
	task := f.silentTask()
	f.serveOn(tls.NewListener(f.listenAs(task), &tls.Config{GetCertificate: f.GetCertificate}), &http.Server{Handler: http.HandlerFunc(echo)})
	f.set(f.service("web", "r.a.rule=Host('a.test')\ns.s.loadbalancer.server.scheme=https\ns.s.loadbalancer.passhostheader=false", task))
	f.check(f.get("http://a.test/"), 200, "/", "Got-Host: "+task.Addr.String()+":"+f.taskPort())
}

func TestRemovedTasksAreBusyUntilTheirRequestsHaveEnded(t *testing.T) {
	t.Parallel()
	f, gate := newFixture(t), newGate()
	old := f.silentTask()
	var open atomic.Int32
	f.serveOn(f.listenAs(old), &http.Server{Handler: http.HandlerFunc(gate.serve), ConnState: func(_ net.Conn, s http.ConnState) {
		open.Add(map[http.ConnState]int32{http.StateNew: 1, http.StateClosed: -1}[s])
	}})
	f.set(f.service("web", plainSite, old))
	f.awaitApplied("1 []")
	slow := f.getLater("http://a.test/slow")
	<-gate.arrived
	f.check(f.get("http://a.test/"), 200, "old")
	f.check(f.do("POST", "http://a.test/", strings.NewReader(strings.Repeat("x", maxPayload+1))), 200, "old")
	f.set(f.service("web", plainSite, f.task(says("new"))))
	f.set(f.service("other", "skep.http.host=b.test"))
	f.check(f.get("http://a.test/"), 200, "new")
	f.awaitApplied("3 [task1]")
	gate.open()
	f.check(<-slow, 200, "old")
	f.awaitApplied("3 []")
	f.await("closed connections", func() bool { return open.Load() == 0 })
}

func TestRequestsEndWhenTheClientLeaves(t *testing.T) {
	gate := newGate()
	f := start(t, plainSite, gate.serve)
	c := f.connect()
	io.WriteString(c, "GET /slow HTTP/1.1\r\nHost: a.test\r\n\r\n")
	<-gate.arrived
	c.Close()
	f.await("the end of the request", func() bool { return f.backends()[0].open.Load() == 0 })
}

func TestARequestThatCannotBeRepeatedGetsNoOldConnection(t *testing.T) {
	t.Parallel()
	for name, body := range map[string]string{"short": "x", "long": strings.Repeat("x", 20_000)} {
		t.Run(name, func(t *testing.T) {
			f := start(t, plainSite, echo)
			post := func() string { return f.do("POST", "http://a.test/", strings.NewReader(body)).Header.Get("Got-From") }

			first := post()
			kept := f.get("http://a.test/").Header.Get("Got-From")
			<-time.After(freshIdle + freshIdle/10) // the age of the connections is what is tested

			if post() == first {
				t.Error("a POST has used a connection that was idle for more than a second")
			}
			if name == "long" && f.get("http://a.test/").Header.Get("Got-From") != kept {
				t.Error("a GET has not used its idle connection")
			}
		})
	}
}
