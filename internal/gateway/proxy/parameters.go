package proxy

import (
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/route"
)

// match is the router for a request.
type match struct {
	router *router // nil if there is none
	// toHTTPS means that the request came without TLS, and is redirected to HTTPS.
	toHTTPS bool
}

// choose returns the router for a request. Servers differ in how they read semicolons and backslashes in a path, so
// if the readings have different routers, it returns one that has the protections of all. It reports false if none has.
func (x *exchange) choose(t *table) (match, bool) {
	literal, path := x.lookUp(t), x.Path
	if literal.router == nil || strings.IndexByte(path, ';') < 0 && strings.IndexByte(path, '\\') < 0 {
		return literal, true
	}
	var all []match
	for _, reading := range readings(x.URL) {
		x.Path = reading
		if m := x.lookUp(t); m.router != nil && m != literal {
			all = append(all, m)
		}
	}
	x.Path, all = path, append(all, literal)
	for _, m := range all {
		if !slices.ContainsFunc(all, func(other match) bool { return !m.protectsLike(other) }) {
			return m, true
		}
	}
	return match{}, false
}

// lookUp returns the router for x.Path.
func (x *exchange) lookUp(t *table) match {
	r := t.find(&x.Request, x.TLS != nil)
	if x.TLS == nil && (r == nil || r.ToHTTPS) {
		return match{t.find(&x.Request, true), !x.secure}
	}
	return match{router: r}
}

// readings returns the decoded paths that a server may take u for. Tomcat drops the parameters of segments before it
// decodes the path, others do so afterwards, and Windows takes backslashes for slashes.
func readings(u *url.URL) [3]string {
	early, _ := url.PathUnescape(withoutParameters(u.EscapedPath())) // EscapedPath is valid
	return [...]string{
		cleanPath(early),
		cleanPath(withoutParameters(u.Path)),
		cleanPath(withoutParameters(strings.ReplaceAll(u.Path, `\`, "/"))),
	}
}

func withoutParameters(path string) string {
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		segments[i], _, _ = strings.Cut(segment, ";")
	}
	return strings.Join(segments, "/")
}

// protectsLike reports whether m keeps from the tasks all requests that other keeps from them.
func (m match) protectsLike(other match) bool {
	if !m.forwards() || !other.forwards() {
		return !m.forwards()
	}
	return !slices.ContainsFunc(other.router.guards, func(g route.Middleware) bool {
		return !slices.ContainsFunc(m.router.guards, func(own route.Middleware) bool { return reflect.DeepEqual(own, g) })
	})
}

// forwards reports whether a request can reach a task.
func (m match) forwards() bool {
	return !m.toHTTPS && !m.router.Refuse && len(m.router.pools) > 0
}
