package proxy

import (
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/route"
)

// match is the router for a request.
type match struct {
	router *router // nil if there is none
	// toHTTPS means that the request came without TLS, and is redirected to HTTPS. It may have no router.
	toHTTPS bool
}

// choose returns the router for a request, and decides which path the task gets. It reports false if the request
// can be read in ways that have different protections.
func (x *exchange) choose(t *table) (match, bool) {
	m, unambiguous := x.lookUp(t), true
	if m.router != nil && (hasParameters(x.Path) || hasEncodedSlash(x.URL.RawPath)) {
		m, unambiguous = x.strictest(t, m)
	}
	switch mode := x.g.config.Routing.HTTPS; {
	case m.router == nil: // without a router, only the mode "always" redirects to HTTPS
		m.toHTTPS = m.toHTTPS && mode == route.HTTPSAlways && x.Hostname != ""
	case m.toHTTPS && mode == route.HTTPSExplicit && !m.router.ToHTTPS:
		m = match{} // as in Traefik, a router that is only on HTTPS does not answer on HTTP
	default:
		x.keepSentPath(t, m)
	}
	return m, unambiguous
}

// strictest returns a router that has the protections of all readings of the path, and reports false if none has.
// Servers differ in how they read semicolons, backslashes and encoded slashes.
func (x *exchange) strictest(t *table, literal match) (match, bool) {
	path := x.Path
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
	switch {
	case x.TLS != nil: // x.secure is false if a trusted proxy got the request over plain HTTP
		return match{r, r != nil && r.ToHTTPS && !x.secure}
	case r == nil || r.ToHTTPS: // not served on HTTP: use the router for HTTPS, and redirect unless a proxy has ended TLS
		return match{t.find(&x.Request, true), !x.secure}
	case x.secure: // a trusted proxy has ended TLS, and there is a router for HTTP
		if secure := t.find(&x.Request, true); secure != nil && secure.replaces(r) {
			return match{router: secure}
		}
	}
	return match{router: r}
}

// replaces reports whether r, a router for HTTPS, gets a request instead of plain, the router for HTTP, when a trusted
// proxy has ended TLS. A redirect to HTTPS in plain does nothing then, so the request would bypass r's protections.
func (r *router) replaces(plain *router) bool {
	// A refusal stands, and a catch-all router does not take a host that another service names.
	if plain.Refuse || r.anyHost && !plain.anyHost && r.service != plain.service {
		return false
	}
	own, other := match{router: r}, match{router: plain}
	// If plain redirects to HTTPS, r wins unless plain forwards and is stricter. Otherwise r wins only if it forwards and
	// is stricter.
	if slices.ContainsFunc(plain.Middlewares, route.RedirectsToHTTPS) {
		return !other.forwards() || own.protectsLike(other) || !other.protectsLike(own)
	}
	return own.forwards() && own.protectsLike(other) && !other.protectsLike(own)
}

// readings returns the decoded paths that a server may take u for. Tomcat drops the parameters of segments before it
// decodes the path, others do so afterwards, and Windows takes backslashes for slashes. Many do not split at %2F.
func readings(u *url.URL) []string {
	strippedBeforeDecoding := withoutParameters(u.EscapedPath())
	return []string{
		cleanPath(unescape(strippedBeforeDecoding)),
		cleanPath(withoutParameters(u.Path)),
		cleanPath(withoutParameters(strings.ReplaceAll(u.Path, `\`, "/"))),
		cleanPath(unescapeExceptSlashes(u.EscapedPath())),
		cleanPath(unescapeExceptSlashes(strippedBeforeDecoding)),
	}
}

// hasParameters reports whether a path has a semicolon, which begins the parameters of a segment, or a backslash.
func hasParameters(path string) bool {
	return strings.IndexByte(path, ';') >= 0 || strings.IndexByte(path, '\\') >= 0
}

func withoutParameters(path string) string {
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		segments[i], _, _ = strings.Cut(segment, ";")
	}
	return strings.Join(segments, "/")
}

// protectsLike reports whether m is at least as strict as other: it forwards nothing, or has all of other's guards.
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
