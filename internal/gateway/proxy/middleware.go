package proxy

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/route"
)

// step is a middleware with its state. It changes the exchange or answers it.
type step func(*exchange)

func newSteps(middlewares []route.Middleware, network Network) (steps []step) {
	for _, m := range middlewares {
		steps = append(steps, newStep(m, network))
	}
	return steps
}

func newStep(m route.Middleware, network Network) step {
	switch m := m.(type) {
	case *route.RedirectScheme:
		return func(x *exchange) { redirectScheme(x, m) }
	case *route.RedirectRegex:
		return func(x *exchange) { redirectRegex(x, m) }
	case *route.BasicAuth:
		return newBasicAuth(m).check
	case *route.StripPrefix:
		return func(x *exchange) { stripPrefix(x, m) }
	case *route.AddPrefix:
		prefix := url.URL{Path: strings.TrimSuffix(m.Prefix, "/")}
		return func(x *exchange) {
			x.URL.Path, x.URL.RawPath = prefix.Path+x.URL.Path, prefix.EscapedPath()+x.URL.EscapedPath()
		}
	case *route.StripPrefixRegex:
		return func(x *exchange) { stripPrefixRegex(x, m) }
	case *route.ReplacePath:
		return func(x *exchange) { replacePath(x, m) }
	case *route.Headers:
		return newHeaders(m)
	case *route.CORS:
		return func(x *exchange) { cors(x, m) }
	case *route.AllowedHosts:
		return func(x *exchange) { allowHosts(x, m) }
	case *route.SSLRedirect:
		return func(x *exchange) { sslRedirect(x, m) }
	case *route.AllowList:
		return func(x *exchange) {
			if !contains(m.Sources, x.address(&m.Strategy)) {
				x.fail(cmp.Or(m.Status, http.StatusForbidden))
			}
		}
	case *route.RateLimit:
		return (&rateLimiter{limit: m, epoch: time.Now()}).check
	case *route.InFlightLimit:
		return (&inFlightLimiter{limit: m, open: map[netip.Addr]int{}}).check
	case *route.ForwardAuth:
		return newForwardAuth(m, network).check
	case *route.MaxBody:
		return func(x *exchange) {
			if x.ContentLength > m.Bytes {
				x.fail(http.StatusRequestEntityTooLarge)
			} else if x.body != nil {
				x.body.reader = http.MaxBytesReader(nil, x.body.reader, m.Bytes)
			}
		}
	case *route.Login:
		return newLogin(m)
	case *route.Compress:
		return func(x *exchange) { x.compress = m }
	}
	panic(fmt.Sprintf("no step for %T", m))
}

func redirectScheme(x *exchange, m *route.RedirectScheme) {
	if x.scheme() == m.Scheme {
		return
	}
	port := x.g.ports.http
	if m.Port != 0 {
		port = strconv.Itoa(m.Port)
	} else if m.Scheme == "https" {
		port = x.g.ports.https
	}
	x.redirect(x.url(m.Scheme, port), m.Permanent)
}

// maxReplaced limits the bytes that replacing the matches in a URL can add.
const maxReplaced = 1 << 20

// replaceMatches replaces the matches in a URL or path, and reports whether there were any. If the result would be too
// long, it answers the request and reports false.
func (x *exchange) replaceMatches(re *regexp.Regexp, text, replacement string) (string, bool) {
	matches := len(re.FindAllStringIndex(text, -1))
	if matches == 0 {
		return text, false
	}
	// Each match adds the replacement, and each $ in it at most the whole text over all matches.
	if matches*len(replacement)+strings.Count(replacement, "$")*len(text) > maxReplaced {
		x.fail(http.StatusRequestURITooLong)
		return text, false
	}
	return re.ReplaceAllString(text, replacement), true
}

func redirectRegex(x *exchange, m *route.RedirectRegex) {
	from := x.scheme() + "://" + x.Host + x.URL.RequestURI()
	if to, _ := x.replaceMatches(m.Regex, from, m.Replacement); to != from {
		x.redirect(to, m.Permanent)
	}
}
