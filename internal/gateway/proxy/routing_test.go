package proxy

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

func TestRoutersAreChosenByClaimPriorityAndAge(t *testing.T) {
	f := start(t, plainSite+"r.own.rule=Host('a.test') && Path('/own')\nr.own.middlewares=missing", says("web"))
	add := func(name, labels string, created int64) {
		s := f.service(name, labels, f.task(says(name)))
		s.Created = time.Unix(created, 0)
		f.set(s)
	}
	add("api", "skep.http.host=a.test/api\nskep.http.tls=off", 1)
	add("young", "r.r.rule=Host('a.test','b.test')", 3)
	add("old", "r.r.rule=Host('a.test','b.test')", 2)
	add("long", "r.r.rule=Host('b.test') && PathPrefix('/long')", 4)
	add("first", "r.r.rule=Path('/long/first')\nr.r.priority=1000", 5)
	add("last", "r.r.rule=HostRegexp('.+\\.test')\nr.r.priority=1", 0)
	for url, want := range map[string]string{
		"A.test.:80/": "web", "a.test/api": "api", "a.test/api/x": "api", "a.test/apix": "web", "a.test/long/first": "web",
		"b.test/": "old", "b.test/long": "long", "b.test/long/first": "first", "c.test/": "last",
	} {
		f.check(f.get("http://"+url), 200, want)
	}
	f.check(f.get("http://a.test/own"), 503, "")
	f.check(f.get("http://other/"), 404, "")
	f.update(feed.Update{Removed: []string{"old"}})
	f.check(f.get("http://b.test/"), 200, "young")
}

func TestHTTPLeadsToHTTPSExceptForChallenges(t *testing.T) {
	f := start(t, secureSite+"r.b.rule=Host('b.test')\nr.b.tls=true", echo)
	port := f.g.ports.https
	f.check(f.get("http://a.test/x?y"), 301, "", "Location: https://a.test:"+port+"/x?y")
	f.check(f.do("POST", "http://b.test/", strings.NewReader("x")), 308, "", "Location: https://b.test:"+port+"/")
	f.check(f.get("http://a.test/.well-known/acme-challenge/token"), 200, "proof")
	f.check(f.get("https://a.test/.well-known/acme-challenge/token"), 200, "proof")
	f.check(f.get("https://a.test/.well-known/acme-challenge/other"), 200, "/.well-known/acme-challenge/other")
	f.check(f.get("http://a.test/.well-known/acme-challenge/other"), 301, "")
	f.check(f.get("https://b.test/x"), 200, "/x", "Got-X-Forwarded-Proto: https", "Got-X-Forwarded-Port: 443")
	if got := *f.managed.Load(); !maps.Equal(got, map[string]string{"a.test": "acme", "b.test": "local"}) {
		t.Errorf("certificates for %v", got)
	}
}

func TestPathsCannotPassAMiddleware(t *testing.T) {
	f := start(t, `r.open.rule=Host('a.test')
		r.open.middlewares=strip
		m.strip.stripprefix.prefixes=/app
		r.admin.rule=Host('a.test') && PathPrefix('/admin','/app/admin')
		r.admin.middlewares=inside
		m.inside.ipallowlist.sourcerange=10.0.0.0/8`, echo)
	for target, want := range map[string]any{
		"/public/../admin": 403, "//admin": 403, "/public/%2e%2e/admin": 403, "/public%2F..%2Fadmin": 403, "/%61dmin": 403,
		"/./admin": 403, "/%2Fadmin": 403, "http://a.test/x/../admin": 403, "/public/..;/admin": 400, `/public\..\admin`: 400,
		"/appadmin": "/appadmin", "/app/a%2Fb": "/a%2Fb", "/app": "/", "/admin/../x/": "/x/", "/x//a%2F%2Fb?c;d=%zz": "/x/a%2F%2Fb?c;d=%zz",
	} {
		a := f.connect().send("GET " + target + " HTTP/1.1\r\nHost: a.test\r\n\r\n")
		if want != a.StatusCode && want != a.body {
			t.Errorf("%s: %d %q, want %v", target, a.StatusCode, a.body, want)
		}
	}
}

// using returns the labels of a router for a.test with the middleware m.
func using(options ...string) string {
	return "r.a.rule=Host('a.test')\nr.a.middlewares=m\nm.m." + strings.Join(options, "\nm.m.")
}

func basic(credentials string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))
}

func TestBasicAuth(t *testing.T) {
	users := "bcrypt:" + string(must(bcrypt.GenerateFromPassword([]byte("a rather long password"), bcrypt.MinCost))) + ",apr:$apr1$Xy12abCD$yOE1LD/RB6BfOrJ236Ool/,sha:{SHA}hHrGBv3JQH2gJO6hwwO+jzDofvc="
	f := start(t, using("basicauth.users="+users, "basicauth.removeheader=true", "basicauth.headerfield=X-User"), echo)
	f.check(f.get("http://a.test/"), 401, "", `Www-Authenticate: Basic realm="skep"`)
	f.check(f.get("http://a.test/", basic("other:a rather long password")), 401, "")
	for _, user := range []string{"bcrypt", "apr", "sha", "bcrypt"} {
		f.check(f.get("http://a.test/", basic(user+":a rather long password"), "X-User: root", "X_user: root"), 200, "/",
			"Got-X-User: "+user, "Got-X_user: ", "Got-Authorization: ")
		f.check(f.get("http://a.test/", basic(user+":wrong")), 401, "")
	}
}

func TestMiddlewaresOfOtherServicesFailClosedWhileMissing(t *testing.T) {
	f := start(t, using("chain.middlewares=shared@swarm"), echo)
	f.check(f.get("http://a.test/"), 503, "")
	f.set(f.service("traefik", "m.shared.addprefix.prefix=/v1"))
	f.check(f.get("http://a.test/a%2Fb"), 200, "/v1/a%2Fb")
	f.set(f.service("traefik", "m.shared.addprefix.prefix=/v2"))
	f.check(f.get("http://a.test/"), 200, "/v2/")
	f.update(feed.Update{Removed: []string{"traefik"}})
	f.check(f.get("http://a.test/"), 503, "")
}

func TestRedirects(t *testing.T) {
	f := start(t, using("redirectscheme.scheme=https", "redirectscheme.port=443", "redirectregex.regex=^https://a.test/old/(.*)",
		"redirectregex.replacement=https://b.test/${1}", "redirectregex.permanent=true"), echo)
	f.check(f.get("http://a.test/x"), 302, "", "Location: https://a.test/x")
	f.check(f.get("https://a.test/old/x?y"), 301, "", "Location: https://b.test/x?y")
	f.check(f.get("https://a.test/x"), 200, "/x")
}

func TestRedirectsHaveABoundedSize(t *testing.T) {
	for regex, replacement := range map[string]string{"z": strings.Repeat("x", 8000), "z+": strings.Repeat("$0", 1000)} {
		t.Run(regex, func(t *testing.T) {
			f := start(t, using("redirectregex.regex="+regex, "redirectregex.replacement="+replacement), echo)
			f.check(f.get("http://a.test/"+strings.Repeat("z", 2000)), 414, "")
			f.check(f.get("http://a.test/x"), 200, "/x")
		})
	}
}

func TestHeadersMiddleware(t *testing.T) {
	f := start(t, using("headers.customrequestheaders.X-Forwarded-Proto=wss", "headers.customrequestheaders.Cookie=", "headers.customrequestheaders.Host=inner",
		"headers.customresponseheaders.Got-Proto=", "headers.framedeny=true", "headers.stsSeconds=60", "headers.stsPreload=true"), echo)
	f.check(f.get("https://a.test/", "Cookie: a=b"), 200, "/", "Got-X-Forwarded-Proto: wss", "Got-Cookie: ", "Got-Host: inner", "Got-Proto: ",
		"X-Frame-Options: DENY", "Strict-Transport-Security: max-age=60; preload")
	f.check(f.get("http://a.test/"), 200, "/", "Strict-Transport-Security: ")
}

func TestCompression(t *testing.T) {
	f := start(t, using("compress=true"), echo)
	text := strings.Repeat("text ", 20000)
	a := f.do("POST", "http://a.test/", strings.NewReader(text), "Accept-Encoding: br, gzip")
	if got := must(io.ReadAll(must(gzip.NewReader(strings.NewReader(a.body))))); string(got) != "/"+text || a.Header.Get("Content-Encoding") != "gzip" {
		t.Errorf("%d bytes with %v", len(got), a.Header)
	}
	f.check(f.do("POST", "http://a.test/", strings.NewReader(text), "Accept-Encoding: gzip;q=0"), 200, "/"+text, "Vary: Accept-Encoding")
	f.check(f.get("http://a.test/short", "Accept-Encoding: gzip"), 200, "/short")
}

func TestLargeBodiesAreRefused(t *testing.T) {
	f := start(t, plainSite+"skep.http.max-body=1k", echo)
	body := strings.Repeat("x", 1024)
	f.check(f.do("PUT", "http://a.test/", strings.NewReader(body)), 200, "/"+body)
	f.check(f.do("PUT", "http://a.test/", strings.NewReader(body+"x")), 413, "")
	f.check(f.do("PUT", "http://a.test/", io.MultiReader(strings.NewReader(body+"x"))), 413, "") // without a length
}

func TestUpdatesKeepRateLimitsAndConnections(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	web := f.service("web", using("ratelimit.average=1", "ratelimit.period=1h", "ratelimit.burst=2"), f.task(echo))
	f.set(web)
	from := f.get("http://a.test/").Header.Get("Got-From")
	f.set(f.service("other", "skep.http.host=b.test"))
	f.updates <- nil
	f.update(feed.Update{Complete: true, Services: []feed.Service{web}})
	f.check(f.get("http://a.test/"), 200, "/", "Got-From: "+from)
	f.check(f.get("http://a.test/"), 429, "")
	f.check(f.get("http://b.test/"), 404, "")
}

func TestRateLimiterRefillsAndIsBounded(t *testing.T) {
	l := &rateLimiter{limit: &route.RateLimit{PerSecond: 10, Burst: 3}}
	passed := 0
	for ms := range 1001 {
		if l.take(netip.IPv6Loopback(), l.epoch.Add(time.Duration(ms)*time.Millisecond)) == 0 {
			passed++
		}
	}
	if passed != 13 {
		t.Errorf("%d requests passed in a second, want 13", passed)
	}
	for i, client := 0, netip.IPv4Unspecified(); i < 3*maxClients; i, client = i+1, client.Next() {
		if l.take(client, l.epoch) != 0 || len(l.current)+len(l.previous) > 2*maxClients {
			t.Fatalf("client %d is refused or is one too many", i)
		}
	}
}

func TestLookupTriesOnlyTheRoutersOfTheHost(t *testing.T) {
	f := start(t, plainSite, echo)
	task := f.task(says("found"))
	var services []feed.Service
	for i := range 2000 {
		services = append(services, f.service(fmt.Sprint(i), fmt.Sprintf("r.r.rule=Host('h%d.test') && PathPrefix('/')", i), task))
	}
	f.set(services...)
	f.check(f.get("http://h1999.test/"), 200, "found")
	if table := f.g.table.Load(); len(table.byHost["h1999.test"])+len(table.anyHost) != 1 {
		t.Errorf("%d routers for any host", len(table.anyHost))
	}
}

func BenchmarkUpdateOfOneAmong2000Services(b *testing.B) {
	site := func(i int, host string) feed.Service {
		id, config := fmt.Sprint(i), route.Parse("", map[string]string{"skep.http.host": fmt.Sprint(host, i)})
		compiled := route.Compile(route.Defaults(), []route.Source{{ID: id, Config: config, Port: 80}})
		return feed.Service{ID: id, Compiled: compiled[id].Encode()}
	}
	for name, hosts := range map[string][2]string{"tasks": {"a", "a"}, "labels": {"a", "b"}} {
		b.Run(name, func(b *testing.B) {
			u := newUpdater(New(Config{Certificates: &fixture{}}))
			var all feed.Update
			for i := range 2000 {
				all.Services = append(all.Services, site(i, "a"))
			}
			u.apply(all)
			for i := 0; b.Loop(); i++ {
				s := site(0, hosts[i%2])
				s.Backends = []feed.Backend{{Task: fmt.Sprint(i), Addr: netip.IPv6Loopback()}}
				u.apply(feed.Update{Services: []feed.Service{s}})
				u.progress()
			}
		})
	}
}

func TestAccessLogAndMetrics(t *testing.T) {
	var log bytes.Buffer
	f := start(t, plainSite, says("hello"), func(g *Gateway) { g.accessLog = New(Config{AccessLog: &log}).accessLog })
	f.get("http://a.test/x?y", `User-Agent: a "b"`)
	f.get("http://other/")
	metrics := readAnswer(http.Get("http://127.0.0.1:" + f.g.ports.metrics + "/metrics")).body
	for _, want := range []string{
		`requests_total{service="web",code="2xx"} 1`, `requests_total{service="",code="4xx"} 1`, `open_requests{service="web"} 0`,
		`request_duration_seconds_bucket{service="web",le="+Inf"} 1`, `request_duration_seconds_count{service="web"} 1`,
	} {
		if !strings.Contains(metrics, "\nskep_gateway_"+want+"\n") {
			t.Errorf("no %s in\n%s", want, metrics)
		}
	}
	f.stop()
	<-f.stopped
	want := ` +0000] "GET /x?y HTTP/1.1" 200 5 "-" "a \x22b\x22" "a.test" "web" `
	if got := log.String(); !strings.HasPrefix(got, "127.0.0.1 - - [") || !strings.Contains(got, want) || strings.Count(got, "\n") != 2 {
		t.Errorf("the log is\n%s", got)
	}
}
