package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

// oneUser is a leader that knows the code "code" of the verifier "mine", and the session "alice".
type oneUser struct {
	calls         atomic.Int64
	away, removed atomic.Bool
}

func (l *oneUser) Call(_ context.Context, name string, request, answer any) error {
	if name == feed.CallRequests {
		return nil
	}
	if l.calls.Add(1); l.away.Load() {
		return errors.New("no leader")
	}
	a := route.LoginAnswer{Page: "https://swarm.test/form"}
	switch request {
	case route.CodeRedemption{Host: "a.test", Code: "code", Verifier: "mine"}:
		a = route.LoginAnswer{Service: "web", Session: "alice", Remaining: time.Hour}
	case route.SessionCheck{Service: "web", Host: "a.test", Session: "alice"}:
		if !l.removed.Load() {
			a = route.LoginAnswer{User: route.User{ID: "alice", Name: "Alice", Groups: []string{"a", "b"}}, Remaining: 12 * time.Hour}
		}
	}
	*answer.(*route.LoginAnswer) = a
	return nil
}

const (
	loginSite     = secureSite + "skep.http.login=alice\n"
	sessionCookie = "Cookie: __Host-skep-login-web=alice"
	pageLoad      = "Accept: text/html"
)

func withOneUser(g *Gateway) { g.config.Leader = &oneUser{} }

func TestALoginSendsOnlyPageLoadsToTheForm(t *testing.T) {
	f := start(t, loginSite, echo, withOneUser)
	f.check(f.get("https://a.test/"), 401, "")
	f.check(f.get("https://a.test/", "Cookie: __Host-skep-login-web=guess", "X-Skep-User: alice"), 401, "")
	f.check(f.do("POST", "https://a.test/", nil, pageLoad), 401, "")
	f.check(f.get("https://a.test/", pageLoad, "Sec-Fetch-Dest: iframe", "Sec-Fetch-Mode: navigate"), 401, "")

	a := f.get("https://a.test/page?q=1", pageLoad)
	f.check(a, 302, "", "Cache-Control: no-store")
	query := url.Values{"service": {"web"}, "url": {"https://a.test/page?q=1"}, "challenge": {route.Challenge(a.Cookies()[0].Value)}}
	f.check(a, 302, "", "Location: https://swarm.test/form?"+query.Encode())

	f.set(f.service("web", plainSite+"skep.http.login=alice", f.task(echo)))
	f.check(f.get("http://a.test/", sessionCookie), 403, "")
}

func TestACodeBecomesACookieAndReachesNoTask(t *testing.T) {
	f := start(t, secureSite, echo, withOneUser)
	const link = "https://a.test/.skep/sign-in?code=code&to="
	f.check(f.get(link+"/"), 403, "", "Set-Cookie: ")
	f.check(f.get(link+"/page", "Cookie: __Host-skep-login=mine"), 303, "", "Location: https://a.test/page",
		"Set-Cookie: __Host-skep-login-web=alice; Path=/; Max-Age=3600; HttpOnly; Secure; SameSite=Lax")
	f.check(f.get(link+".b.test", "Cookie: __Host-skep-login=mine"), 303, "", "Location: https://a.test/.b.test")
	f.check(f.get("https://a.test/.skep/sign-out", sessionCookie, "Sec-Fetch-Site: same-site"), 403, "", "Set-Cookie: ")
	f.check(f.get("https://a.test/.skep/sign-out", sessionCookie+"; a=1"), 200, "You have signed out.\n",
		"Set-Cookie: __Host-skep-login-web=; Path=/; Max-Age=0; HttpOnly; Secure; SameSite=Lax")
}

func TestTasksGetTheUserOnlyFromTheGateway(t *testing.T) {
	task := func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Set-Cookie"] = []string{"__Host-skep-login-web=other", "=__Host-skep-login=other", "a=1"}
		echo(w, r)
	}
	f := start(t, loginSite, task, withOneUser)
	f.set(f.service("open", "skep.http.host=a.test/open", f.task(task)))
	forged := []string{
		sessionCookie + "; __Host-skep-login=mine; b=2", "x-skep-user: root", "X_Skep_User: root", "X.SKEP.groups: root", "X-Skep-Name: root", "X-Skep-Users: 3",
	}
	always := []string{"Got-X_skep_user: ", "Got-X.skep.groups: ", "Got-X-Skep-Users: 3", "Got-Cookie: b=2", "Set-Cookie: a=1"}
	f.check(f.get("https://a.test/", forged...), 200, "/", append(always, "Got-X-Skep-User: alice", "Got-X-Skep-Name: Alice", "Got-X-Skep-Groups: a,b")...)
	f.check(f.get("https://a.test/open", forged...), 200, "/open", append(always, "Got-X-Skep-User: ", "Got-X-Skep-Name: ")...)
}

func TestPagesOfOtherHostsCannotUseASession(t *testing.T) {
	f := start(t, loginSite, echo, withOneUser, func(g *Gateway) { g.config.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} })
	f.check(f.do("POST", "https://a.test/", nil, sessionCookie, "Sec-Fetch-Site: same-origin"), 200, "/")
	f.check(f.do("POST", "https://a.test/", nil, sessionCookie, "Sec-Fetch-Site: same-site"), 403, "")
	for origin, status := range map[string]int{"a.test": 200, "b.a.test": 403} {
		f.check(f.get("http://a.test/", sessionCookie, "X-Forwarded-Proto: https", "Connection: Upgrade",
			"Upgrade: websocket", "Origin: https://"+origin), status, "/")
	}
}

func TestATunnelPassesALogin(t *testing.T) {
	f := start(t, loginSite, func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		sent, _ := io.ReadAll(conn)
		io.WriteString(conn, string(sent)+r.Header.Get(headerUser))
	}, withOneUser)
	conn := must(tls.Dial("tcp", "127.0.0.1:"+f.g.ports.https, &tls.Config{InsecureSkipVerify: true}))
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+sessionCookie+"\r\n\r\n")
	reader := bufio.NewReader(conn)
	f.check(readAnswer(http.ReadResponse(reader, nil)), 101, "")
	io.WriteString(conn, "hello ")
	conn.CloseWrite()
	if got, err := io.ReadAll(reader); string(got) != "hello alice" {
		t.Errorf("got %q, %v", got, err)
	}
}

var aliceAtWeb = sessionKey{SessionCheck: route.SessionCheck{Service: "web", Host: "a.test", Session: "alice"}}

func TestASessionOutlastsTheLeaderForALimitedTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		leader := &oneUser{}
		admitted := func() bool {
			answer, _ := s.check(leader, aliceAtWeb, netip.IPv6Loopback())
			return answer.User.ID != ""
		}
		if first, second := admitted(), admitted(); !first || !second || leader.calls.Load() != 1 {
			t.Fatalf("%d calls", leader.calls.Load())
		}
		leader.away.Store(true)
		if time.Sleep(graceTime - time.Second); !admitted() {
			t.Error("refused without a leader")
		}
		if time.Sleep(time.Second); admitted() {
			t.Error("admitted after the grace time")
		}
		leader.away.Store(false)
		if time.Sleep(recheckTime); !admitted() {
			t.Error("refused with a new leader")
		}
	})
}

func TestOpenRequestsAndTunnelsEndWithinAMinuteOfTheirUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &oneUser{}
		r := (&http.Request{}).WithContext(context.WithValue(t.Context(), serverContext{}, t.Context()))
		x := &exchange{Request: route.Request{Request: r}, g: New(Config{Leader: leader}), upgrade: "websocket"}
		x.endWithSession(aliceAtWeb)
		tunnel := x.Context().Value(serverContext{}).(context.Context)
		if time.Sleep(time.Hour); x.Context().Err() != nil || tunnel.Err() != nil {
			t.Fatal("the request of a valid user has ended")
		}
		leader.removed.Store(true)
		if time.Sleep(time.Minute); x.Context().Err() == nil || tunnel.Err() == nil {
			t.Error("the request goes on")
		}
	})
}

func TestForgedCookiesAreLimitedAndDisplaceNoUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		leader, key := &oneUser{}, aliceAtWeb
		s.check(leader, aliceAtWeb, netip.IPv6Loopback())
		for i := range 3 * maxSessions {
			key.Session = fmt.Sprint(i)
			s.check(leader, key, netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 50)}))
		}
		if calls := leader.calls.Load(); calls != 1+50*callBurst || len(s.known) > maxSessions || s.known[aliceAtWeb] == nil {
			t.Errorf("%d calls, %d sessions, and that of the user is %v", calls, len(s.known), s.known[aliceAtWeb])
		}
	})
}
