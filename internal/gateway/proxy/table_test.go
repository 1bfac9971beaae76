package proxy

import (
	"io"
	"net/http"
	"testing"
)

const password = "m.auth.basicauth.users=me:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n"

func TestRoutersWithTLSComeFirstOnHTTPS(t *testing.T) {
	f := start(t, password+`m.up.redirectscheme.scheme=https
		r.app.rule=Host('a.test')
		r.app.priority=100
		r.app.middlewares=up
		r.app-secure.rule=Host('a.test')
		r.app-secure.tls=true
		r.app-secure.middlewares=auth
		r.b.rule=Host('b.test')
		r.b.tls=true
		r.b-admin.rule=Host('b.test') && PathPrefix('/admin')
		r.b-admin.middlewares=auth`, echo)
	f.check(f.get("https://a.test/"), 401, "")
	f.check(f.get("https://b.test/"), 200, "/")
	f.check(f.get("https://b.test/admin"), 401, "")
}

func TestServicesWithTheSameRouterShareItsRequests(t *testing.T) {
	const labels = "r.a.rule=Host('a.test')\ns.a.loadbalancer.passhostheader=true"
	name := func(name string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, name) }
	}
	f := start(t, "r.b.rule=Host('b.test')", echo)
	second := f.service("second", labels, f.task(name("second")))
	f.set(f.service("first", labels, f.task(name("first"))), second)
	f.check(f.get("http://a.test/"), 200, "second")
	f.check(f.get("http://a.test/"), 200, "first")
	f.set(f.service("first", labels))
	f.check(f.get("http://a.test/"), 200, "second")
	f.check(f.get("http://a.test/"), 200, "second")
}

func TestARedirectDoesNotDecideWhetherHTTPSHasAPassword(t *testing.T) {
	f := start(t, password+`m.up.redirectscheme.scheme=https
		m.regex.redirectregex.regex=^http://(.*)
		m.regex.redirectregex.replacement=https://$1
		r.a.rule=Host('a.test')
		r.a.tls=true
		r.a-admin.rule=Host('a.test') && PathPrefix('/admin')
		r.a-admin.middlewares=up,auth
		r.b.rule=Host('b.test') && PathPrefix('/')
		r.b.middlewares=regex
		r.b-secure.rule=Host('b.test')
		r.b-secure.tls=true
		r.b-secure.middlewares=auth`, echo)
	f.check(f.get("https://a.test/"), 200, "/")
	f.check(f.get("https://a.test/admin"), 401, "")
	f.check(f.get("https://b.test/"), 401, "")
}
