package proxy

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/specs/route"
)

func TestCORSAnswersPreflightsAndMarksResponses(t *testing.T) {
	f := start(t, `r.a.rule=Host('a.test')
		r.a.middlewares=cors
		r.b.rule=Host('b.test')
		r.b.middlewares=cors,closed
		m.closed.ipallowlist.sourcerange=192.0.2.1
		m.cors.headers.accesscontrolalloworiginlist=https://one.test
		m.cors.headers.accesscontrolalloworiginlistregex=^https://[a-z]{1,3}\.two\.test$,^x$
		m.cors.headers.accesscontrolallowmethods=GET, PUT
		m.cors.headers.accesscontrolallowheaders=A
		m.cors.headers.accesscontrolexposeheaders=B
		m.cors.headers.accesscontrolallowcredentials=true
		m.cors.headers.accesscontrolmaxage=60
		m.cors.headers.addvaryheader=true`, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Vary", "Cookie") })
	for origin, allowed := range map[string]bool{"https://one.test": true, "https://ab.two.test": true, "https://abcd.two.test": false} {
		want := "Access-Control-Allow-Origin: " + map[bool]string{true: origin}[allowed]
		f.check(f.get("http://a.test/", "Origin: "+origin), 200, "", want, "Vary: Cookie,Origin", "Access-Control-Expose-Headers: B",
			"Access-Control-Allow-Credentials: true", "Access-Control-Allow-Methods: ")
		f.check(f.do("OPTIONS", "http://b.test/", nil, "Origin: "+origin, "Access-Control-Request-Method: PUT"), 200, "", want,
			"Access-Control-Allow-Methods: GET,PUT", "Access-Control-Allow-Headers: A", "Access-Control-Max-Age: 60")
		f.check(f.do("OPTIONS", "http://b.test/", nil, "Origin: "+origin), 403, "", want)
	}
}

func TestAllowedHostsAndSSLRedirect(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(g *Gateway) { g.config.Routing.HTTPS = route.HTTPSOptional })
	task := f.task(echo)
	set := func(options ...string) { f.set(f.service("web", using(options...), task)) }
	set("headers.allowedhosts=b.test", "headers.hostsproxyheaders=X-Host")
	f.check(f.get("http://a.test/"), 403, "")
	f.check(f.get("http://a.test/", "X-Host: B.test"), 200, "/")
	set("headers.sslredirect=true", "headers.sslproxyheaders.X-Secure=on", "headers.stsseconds=5")
	f.check(f.get("http://a.test/x?y"), 301, "", "Location: https://a.test:"+f.g.ports.https+"/x?y")
	f.check(f.get("http://a.test/", "X-Secure: on"), 200, "/", "Strict-Transport-Security: max-age=5")
	f.check(f.get("https://a.test/"), 200, "/")
	set("headers.ssltemporaryredirect=true", "headers.sslhost=b.test", "headers.sslforcehost=true")
	f.check(f.get("https://a.test/x"), 302, "", "Location: https://b.test/x")
}

func TestPathsAreReplacedAndStripped(t *testing.T) {
	f := start(t, plainSite, echo)
	task := f.task(echo)
	const replace = "replacepathregex.regex=^/old/x?(.*)\nm.m.replacepathregex.replacement=/new/$1"
	const strip = "stripprefixregex.regex=/none,/v[0-9]{1,2}/?"
	for _, c := range []struct{ option, target, want, header string }{
		{"replacepath.path=/n%2Fx", "/a%2Fb?q", "/n%2Fx?q", "X-Replaced-Path: /a%2Fb"},
		{replace, "/old/a%2Fb%20c%3F?q", "/new/a%2Fb%20c%3F?q", "X-Replaced-Path: /old/a%2Fb%20c%3F"},
		{replace, "/%6fld/a", "/new/a", "X-Replaced-Path: /old/a"},
		{replace, "/other", "/other", "X-Replaced-Path: "},
		{replace, "/old/x../secret", "", "Host: "},
		{strip, "/v12/a%2Fb", "/a%2Fb", "X-Forwarded-Prefix: /v12/"},
		{strip, "/v1", "/", "X-Forwarded-Prefix: /v1"},
		{strip, "/v1admin", "/v1admin", "X-Forwarded-Prefix: "},
		{strip, "/x/v1/a", "/x/v1/a", "X-Forwarded-Prefix: "},
	} {
		f.set(f.service("web", using(c.option), task))
		f.check(f.get("http://a.test"+c.target), map[bool]int{true: 400, false: 200}[c.want == ""], c.want, "Got-"+c.header)
	}
}

func behindProxy(allowLists string) func(*Gateway) {
	return func(g *Gateway) {
		g.config.TrustedProxies, g.config.Routing.AllowLists = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, allowLists
	}
}

func TestAllowListsTestThePeerOrTheClient(t *testing.T) {
	for mode, admitted := range map[string]string{route.TestPeer: "127.0.0.1", route.TestClient: "192.0.2.1"} {
		t.Run(mode, func(t *testing.T) {
			f := start(t, plainSite, echo, behindProxy(mode))
			task := f.task(echo)
			for _, listed := range []string{"127.0.0.1", "192.0.2.1"} {
				for labels, passes := range map[string]bool{
					using("ipallowlist.sourcerange=" + listed):              listed == admitted,
					"r.a.rule=Host('a.test') && ClientIP('" + listed + "')": listed == admitted,
					plainSite + "skep.http.sources=" + listed:               listed == "192.0.2.1",
				} {
					f.set(f.service("web", labels, task))
					if got := f.get("http://a.test/", "X-Forwarded-For: 192.0.2.1").StatusCode; (got == 200) != passes {
						t.Errorf("%q: status %d", labels, got)
					}
				}
			}
		})
	}
}

func TestIPStrategyReadsOnlyWhatTrustedProxiesSent(t *testing.T) {
	for name, option := range map[string]func(*Gateway){"trusted": behindProxy(route.TestPeer), "untrusted": func(*Gateway) {}} {
		t.Run(name, func(t *testing.T) {
			f := start(t, plainSite, echo, option)
			task := f.task(echo)
			for _, c := range []struct {
				strategy, forwarded string
				passes              bool
			}{
				{"depth=1", "10.0.0.1, 192.0.2.1:443", true},
				{"depth=1", "192.0.2.1, 10.0.0.1", false},
				{"depth=2", "192.0.2.1, 10.0.0.1", true},
				{"depth=3", "192.0.2.1, 10.0.0.1", false},
				{"depth=1", "", false},
				{"excludedips=10.0.0.0/8", "192.0.2.1, 10.0.0.2, 10.0.0.1", true},
				{"excludedips=10.0.0.0/8", "192.0.2.1, unknown, 10.0.0.1", false},
				{"excludedips=192.0.2.0/24", "192.0.2.1", false},
			} {
				f.set(f.service("web", using("ipallowlist.sourcerange=192.0.2.1,127.0.0.1", "ipallowlist.rejectstatuscode=404",
					"ipallowlist.ipstrategy."+c.strategy), task))
				want := map[bool]int{true: 200, false: 404}[c.passes && name == "trusted"]
				if got := f.get("http://a.test/", "X-Forwarded-For: "+c.forwarded).StatusCode; got != want {
					t.Errorf("%+v: status %d", c, got)
				}
			}
		})
	}
}

func TestRateLimitCountsByItsCriterion(t *testing.T) {
	f := start(t, using("ratelimit.average=1", "ratelimit.period=1h", "ratelimit.sourcecriterion.requestheadername=Key"), echo)
	for i, key := range []string{"a", "b", "", "a", "b", ""} {
		f.check(f.get("http://a.test/", "Key: "+key), []int{200, 429}[i/3], "/")
	}
}

func TestOpenRequestsAreLimited(t *testing.T) {
	gate := newGate()
	f := start(t, using("inflightreq.amount=1"), gate.serve)
	slow := f.getLater("http://a.test/slow")
	<-gate.arrived
	f.check(f.get("http://a.test/"), 429, "")
	gate.open()
	f.check(<-slow, 200, "old")
	f.await("a free place", func() bool { return f.get("http://a.test/").StatusCode == 200 })
}

func TestHealthCheckAsksItsOwnPortAsItIsTold(t *testing.T) {
	f := start(t, plainSite, echo)
	other := newFixture(t) // for a second port
	check := "\ns.s.loadbalancer.healthcheck." + strings.Join([]string{
		"path=/up", "interval=10ms", "port=" + other.taskPort(), "scheme=h2c", "method=head", "status=418", "headers.X-Key=a:b",
	}, "\ns.s.loadbalancer.healthcheck.")
	good, bad := f.task(says("good")), f.task(says("bad"))
	other.serveOn(other.listenAs(bad), &http.Server{Handler: says("status 200")})
	other.serveOn(other.listenAs(good), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "HEAD" && r.ProtoMajor == 2 && r.URL.Path == "/up" && r.Header.Get("X-Key") == "a:b" {
			w.WriteHeader(http.StatusTeapot)
		}
	})})
	f.set(f.service("web", "r.a.rule=Host('a.test')"+check, good, bad))
	f.await("only the good task", func() bool { return f.get("http://a.test/").body+f.get("http://a.test/").body == "goodgood" })
}
