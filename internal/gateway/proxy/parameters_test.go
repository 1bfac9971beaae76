package proxy

import (
	"testing"

	"github.com/skep-dev/skep/internal/specs/route"
)

func TestPathParametersCannotPassAMiddleware(t *testing.T) {
	f := start(t, `r.open.rule=Host('a.test')
		r.admin.rule=Host('a.test') && (PathPrefix('/admin/','/x/admin') || Path('/admin'))
		r.admin.middlewares=inside
		r.login.rule=Host('a.test') && Path('/login')
		r.login.middlewares=gzip
		r.hidden.rule=Host('a.test') && Path('/hidden')
		r.hidden.service=noop@internal
		r.closed.rule=Host('b.test')
		r.closed.middlewares=inside
		r.styles.rule=Host('b.test') && PathRegexp('\.css$')
		r.slow.rule=Host('b.test') && Path('/slow')
		r.slow.middlewares=small
		m.gzip.compress=true
		m.small.buffering.maxrequestbodybytes=1
		m.inside.ipallowlist.sourcerange=10.0.0.0/8`, echo)
	for host, targets := range map[string]map[string]any{
		"a.test": {
			"/;a/admin": 403, "/admin;a": 403, "/admin;a/b": 403, "/;/;/admin": 403, "/x;a/admin": 403, "/x/;a/admin": 403,
			"/x/;/../admin": 403, "/%3Ba/admin": 403, "/admin%3ba": 403, "/;a%2Fb/admin": 403, "/;a/%61dmin": 403,
			"/admin;jsessionid=1": 403, `/\admin`: 403, "/x%5Cadmin": 403, "/y/..;/admin": 400, "/y/%2e%2e%3B/admin": 400,
			"/hidden;a": 418, "/cart;jsessionid=1?a": "/cart;jsessionid=1?a", "/login;jsessionid=1": "/login;jsessionid=1",
			"/;jsessionid=1": "/;jsessionid=1", "/list;back=%2Fadmin": "/list;back=%2Fadmin",
		},
		"b.test": {"/admin;.css": 403, "/a.css;b.php": 403, "/slow;a": 400, "/v;1/a.css": "/v;1/a.css"},
	} {
		for target, want := range targets {
			a := f.connect().send("GET " + target + " HTTP/1.1\r\nHost: " + host + "\r\n\r\n")
			if want != a.StatusCode && want != a.body {
				t.Errorf("%s%s: %d %q, want %v", host, target, a.StatusCode, a.body, want)
			}
		}
	}
}

func TestPathParametersCannotPassTheLimitsOfAnotherService(t *testing.T) {
	f := start(t, plainSite, echo)
	f.set(f.service("admin", "skep.http.host=a.test/admin\nskep.http.tls=off\nskep.http.sources=10.0.0.0/8", f.task(echo)))
	f.check(f.get("http://a.test/admin;a"), 403, "")
	f.check(f.get("http://a.test/cart;a"), 200, "/cart;a")
}

func TestExplicitHTTPSRedirectsOnlyWhatAsksForIt(t *testing.T) {
	f := start(t, secureSite+"r.b.rule=Host('b.test')\nr.b.tls=true\nr.c.rule=Host('b.test') && PathRegexp('\\.css$')", echo,
		trusting("127.0.0.0/8"), func(g *Gateway) { g.config.Routing.HTTPS = route.HTTPSExplicit })
	f.check(f.get("http://a.test/"), 301, "")
	f.check(f.get("http://b.test/"), 404, "")
	f.check(f.get("http://b.test/a.css"), 200, "/a.css")
	f.check(f.get("http://b.test/admin;.css"), 404, "")
	f.check(f.get("http://b.test/", "X-Forwarded-Proto: https"), 200, "/")
}
