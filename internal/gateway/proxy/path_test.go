package proxy

import "testing"

// checkTargets sends requests as they are written, and compares the status or the target that the task gets.
func (f *fixture) checkTargets(host string, targets map[string]any) {
	f.Helper()
	for target, want := range targets {
		a := f.connect().send("GET " + target + " HTTP/1.1\r\nHost: " + host + "\r\n\r\n")
		if want != a.StatusCode && want != a.body {
			f.Errorf("%s%s: %d %q, want %v", host, target, a.StatusCode, a.body, want)
		}
	}
}

const partlyProtected = `r.open.rule=Host('a.test')
	r.admin.rule=Host('a.test','strip.test') && (PathPrefix('/admin/','/app/admin/') || PathRegexp('^/users/[^/]+/keys$'))
	r.admin.middlewares=inside
	r.strip.rule=Host('strip.test')
	r.strip.middlewares=strip
	r.add.rule=Host('add.test')
	r.add.middlewares=add
	r.part.rule=Host('part.test') && PathPrefix('/public/')
	r.regex.rule=Host('regex.test')
	r.regex.middlewares=away
	m.inside.ipallowlist.sourcerange=10.0.0.0/8
	m.strip.stripprefix.prefixes=/app
	m.add.addprefix.prefix=/public
	m.away.redirectregex.regex=^http://regex.test/admin/.*
	m.away.redirectregex.replacement=/
`

func TestTasksGetEncodedSlashesAsTheyWereSent(t *testing.T) {
	f := start(t, partlyProtected, echo)
	f.checkTargets("a.test", map[string]any{
		"/a%2F..%2Fb": "/a%2F..%2Fb", "/x//a%2f%2E%2e%2fb?c=//": "/x/a%2f%2E%2e%2fb?c=//", "/https://x.test/y": "/https:/x.test/y",
		"/x/../a%2Fb": "/a%2Fb", "/users/a%2Fb/keys": 403, "/users/a%2Fb": "/users/a%2Fb",
	})
}

func TestRawPathKeepsEmptySegments(t *testing.T) {
	f := start(t, partlyProtected+"skep.http.raw-path=true", echo)
	f.checkTargets("a.test", map[string]any{
		"/https://x.test/y": "/https://x.test/y", "//a///b//?c": "//a///b//?c", "/a//b%2F..%2Fc": "/a//b%2F..%2Fc", "/a//b;c": "/a//b;c",
		"http://a.test/a//b": "/a//b", "http://a.test": "/", "/a//b/../c": "/a/c", "/a//b/%2e%2e/c": "/a/c",
	})
	f.checkTargets("strip.test", map[string]any{"/app/a//b": "/a//b", "/app//b": "//b", "/app/a%2F..%2Fb": "/a%2F..%2Fb"})
	f.checkTargets("add.test", map[string]any{"/a//b": "/public/a//b", "/a%2F..%2Fb": "/public/a%2F..%2Fb"})
	f.checkTargets("regex.test", map[string]any{"/a//b": "/a//b"})
	f.check(f.get("https://a.test/a//b"), 200, "/a//b")
}

func TestPathsAsTheyWereSentCannotPassAProtection(t *testing.T) {
	f := start(t, partlyProtected+"skep.http.raw-path=true", echo)
	f.checkTargets("a.test", map[string]any{
		"//admin/x": 403, "/x%2F..%2Fadmin/": 403, "/app//admin/": 403, "/x%2F..;%2Fadmin/": 400,
		// Each of these is below /admin/ for some server.
		"/admin/x%2F..%2F..%2Fb": "/b", "//admin/..%2Fb": "/b", "/x%2F..%2Fadmin//..%2Fb": "/b", "//host/admin/x": "/host/admin/x",
		"//host/admin;a/x": "/host/admin;a/x", "/x/;%2F..%2Fadmin/": "/x/admin/", "/users/a%2F..%2F..%2Fb/keys": "/b/keys",
		"/..%2F..%2Fetc/passwd": "/etc/passwd",
	})
	f.checkTargets("strip.test", map[string]any{
		"/app//admin/": 403, "/app/..%2Fapp/x": "/x", "//app/x": "/x", "/x%2F..%2Fapp/b": "/b", "/app//host/admin/x": "/host/admin/x",
	})
	f.checkTargets("add.test", map[string]any{"/..%2Fsecret": "/public/secret"})
	f.checkTargets("part.test", map[string]any{"/secret/..%2Fpublic/a": "/public/a", "/public/..%2Fsecret": 404})
	f.checkTargets("regex.test", map[string]any{"/admin/x%2F..%2F..%2Fb": "/b", "//host/admin/x": "/host/admin/x"})
}
