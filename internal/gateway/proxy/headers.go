package proxy

import (
	"cmp"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/skep-dev/skep/internal/specs/route"
)

// edit changes the header of a response.
type edit func(*exchange, http.Header)

func newHeaders(m *route.Headers) step {
	respond := func(x *exchange, h http.Header) {
		setHeaders(h, m.Response)
		if m.HSTS != "" && x.secureBy(m.SecureIf) {
			h.Set("Strict-Transport-Security", m.HSTS)
		}
	}
	return func(x *exchange) {
		setHeaders(x.Header, m.Request)
		if host := m.Request["host"]; host != "" {
			x.Host = host
			delete(x.Header, "Host")
		}
		x.edits = append(x.edits, respond)
	}
}

func setHeaders(h http.Header, values map[string]string) {
	for name, value := range values {
		if value == "" {
			h.Del(name)
		} else {
			h.Set(name, value)
		}
	}
}

// secureBy reports whether the client uses HTTPS, or the request has one of the headers with the given value.
func (x *exchange) secureBy(headers map[string]string) bool {
	for name, value := range headers {
		if value != "" && x.Header.Get(name) == value {
			return true
		}
	}
	return x.secure
}

// hostBy returns the value of the first of the headers that the request has, or else its host.
func (x *exchange) hostBy(headers []string) string {
	for _, name := range headers {
		if host := x.Header.Get(name); host != "" {
			return host
		}
	}
	return x.Host
}

func allowHosts(x *exchange, m *route.AllowedHosts) {
	host := x.hostBy(m.HostHeaders)
	if !slices.ContainsFunc(m.Hosts, func(allowed string) bool { return strings.EqualFold(allowed, host) }) {
		x.fail(http.StatusForbidden)
	}
}

func sslRedirect(x *exchange, m *route.SSLRedirect) {
	host := x.hostBy(m.HostHeaders)
	switch {
	// No redirect: the request uses HTTPS, and no other host is forced.
	case x.secureBy(m.SecureIf) && (!m.ForceHost || m.Host == "" || strings.EqualFold(host, m.Host)):
	case m.Host == "" && host == x.Host:
		x.redirect(x.url("https", x.g.ports.https), !m.Temporary)
	default:
		x.redirect("https://"+cmp.Or(m.Host, host)+x.URL.RequestURI(), !m.Temporary)
	}
}

// cors answers a preflight request itself, so that it needs no password of the middlewares that follow.
func cors(x *exchange, m *route.CORS) {
	origin := x.Header.Get("Origin")
	preflight := x.Method == http.MethodOptions && origin != "" && x.Header.Get("Access-Control-Request-Method") != ""
	allowed := allowedOrigin(m, origin)
	x.edits = append(x.edits, func(_ *exchange, h http.Header) {
		setUnlessEmpty(h, "Access-Control-Allow-Origin", allowed)
		if m.Credentials {
			h.Set("Access-Control-Allow-Credentials", "true")
		}
		if preflight {
			setUnlessEmpty(h, "Access-Control-Allow-Methods", m.Methods)
			setUnlessEmpty(h, "Access-Control-Allow-Headers", m.Headers)
			h.Set("Access-Control-Max-Age", strconv.FormatInt(m.MaxAge, 10))
			return
		}
		setUnlessEmpty(h, "Access-Control-Expose-Headers", m.Exposed)
		if m.Vary && !httpguts.HeaderValuesContainsToken(h["Vary"], "Origin") {
			h.Set("Vary", strings.Join(append(h["Vary"], "Origin"), ","))
		}
	})
	if preflight {
		x.writeHeader(http.StatusOK)
	}
}

// allowedOrigin returns the value of Access-Control-Allow-Origin, or "".
func allowedOrigin(m *route.CORS, origin string) string {
	if i := slices.IndexFunc(m.Origins, func(o string) bool { return o == "*" || o == origin }); i >= 0 {
		return m.Origins[i]
	}
	if slices.ContainsFunc(m.Patterns, func(re *regexp.Regexp) bool { return re.MatchString(origin) }) {
		return origin
	}
	return ""
}

func setUnlessEmpty(h http.Header, name, value string) {
	if value != "" {
		h.Set(name, value)
	}
}
