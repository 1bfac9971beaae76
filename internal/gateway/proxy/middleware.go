package proxy

import (
	"fmt"
	"math"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/limit/limits"
	"github.com/skep-dev/skep/internal/route"
)

// step is a middleware with its state. It changes the exchange or answers it.
type step func(*exchange)

func newSteps(middlewares []route.Middleware) (steps []step) {
	for _, m := range middlewares {
		steps = append(steps, newStep(m))
	}
	return steps
}

func newStep(m route.Middleware) step {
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
	case *route.Headers:
		return func(x *exchange) { requestHeaders(x, m) }
	case *route.AllowList:
		return func(x *exchange) {
			if !contains(m.Sources, x.Client) {
				x.fail(http.StatusForbidden)
			}
		}
	case *route.RateLimit:
		return (&rateLimiter{limit: m, epoch: time.Now()}).check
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

// maxRedirect limits the bytes that replacing the matches in a URL can add.
const maxRedirect = 1 << 20

func redirectRegex(x *exchange, m *route.RedirectRegex) {
	from := x.scheme() + "://" + x.Host + x.URL.RequestURI()
	matches := len(m.Regex.FindAllStringIndex(from, -1))
	if matches == 0 {
		return
	}
	// Each match adds the replacement, and each $ in it at most the whole URL over all matches.
	if matches*len(m.Replacement)+strings.Count(m.Replacement, "$")*len(from) > maxRedirect {
		x.fail(http.StatusRequestURITooLong)
		return
	}
	if to := m.Regex.ReplaceAllString(from, m.Replacement); to != from {
		x.redirect(to, m.Permanent)
	}
}

// stripPrefix removes whole segments only. Otherwise /appadmin would reach the task as /admin, past a router that
// protects /app/admin.
func stripPrefix(x *exchange, m *route.StripPrefix) {
	for _, prefix := range m.Prefixes {
		prefix = strings.TrimSuffix(prefix, "/")
		rest, found := strings.CutPrefix(x.URL.Path, prefix)
		if !found || rest != "" && rest[0] != '/' {
			continue
		}
		if rest == "" {
			rest = "/"
		}
		// net/url ignores a RawPath that is not an encoding of Path.
		x.URL.Path, x.URL.RawPath = rest, strings.TrimPrefix(x.URL.RawPath, prefix)
		x.Header.Add("X-Forwarded-Prefix", prefix)
		return
	}
}

func requestHeaders(x *exchange, m *route.Headers) {
	setHeaders(x.Header, m.Request)
	if host := m.Request["host"]; host != "" {
		x.Host = host
		delete(x.Header, "Host")
	}
	x.headers = append(x.headers, m)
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

// maxClients is the size of a generation of a rateLimiter.
const maxClients = 1 << 15

// rateLimiter keeps, for each client, the time at which its token bucket is full again. To bound its memory it
// forgets clients that it has not seen for two generations.
type rateLimiter struct {
	limit *route.RateLimit
	epoch time.Time

	mu                sync.Mutex
	current, previous map[netip.Addr]float64 // seconds since epoch
}

func (l *rateLimiter) check(x *exchange) {
	if wait := l.take(limits.Host(x.Client), x.began); wait > 0 {
		x.w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait))))
		x.fail(http.StatusTooManyRequests)
	}
}

// take takes a token. If there is none, it returns the seconds until the next one.
func (l *rateLimiter) take(client netip.Addr, at time.Time) (wait float64) {
	now, interval := at.Sub(l.epoch).Seconds(), 1/l.limit.PerSecond
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == nil || len(l.current) == maxClients {
		l.previous, l.current = l.current, map[netip.Addr]float64{}
	}
	full, known := l.current[client]
	if !known {
		full, known = l.previous[client]
	}
	if !known || full < now {
		full = now
	}
	const rounding = 1e-6
	if wait = full - now - float64(l.limit.Burst-1)*interval; wait < rounding {
		full, wait = full+interval, 0
	}
	l.current[client] = full
	return wait
}
