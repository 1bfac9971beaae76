package route

import (
	"cmp"
	"math"
	"time"

	"github.com/skep-dev/skep/internal/labels"
)

// Upstream says how requests reach the tasks.
type Upstream struct {
	// If Port is zero, the default port of the service is used.
	Port   uint16
	Scheme string // labels.SchemeHTTP, SchemeHTTPS or SchemeH2C
	// RewriteHost replaces the Host header with the address of the task.
	RewriteHost bool
	Sticky      Cookie
	Health      HealthCheck
}

// Cookie binds a client to a task. If Name is empty, there is none.
type Cookie struct {
	Name, Path, Domain string
	SameSite           string // "none", "lax", "strict" or ""
	Secure, HTTPOnly   bool
	MaxAge             int // seconds
}

// HealthCheck is a request that a task must answer with a status from 200 to 399. If Path is empty, there is none.
type HealthCheck struct {
	Path, Host        string
	Port              uint16 // 0 for that of the requests
	Interval, Timeout time.Duration
}

// defaultUpstream returns what the labels skep.http.… say about the tasks.
func (p *parser) defaultUpstream() *Upstream {
	u := &Upstream{Port: uint16(p.options.HTTPPort), Scheme: cmp.Or(p.options.HTTPScheme, labels.SchemeHTTP)}
	if p.options.HTTPSticky {
		u.Sticky = Cookie{Name: stickyName(p.Name), Path: "/", HTTPOnly: true, SameSite: "lax"}
	}
	return u
}

// parseUpstream converts a service of Traefik's. It returns nil if requests cannot be sent to it.
func (p *parser) parseUpstream(name string, s *section) *Upstream {
	const lb = "loadbalancer."
	u := p.defaultUpstream()
	u.Port = uint16(s.number(lb+"server.port", int64(u.Port), 1, math.MaxUint16))
	u.Scheme = s.word(lb+"server.scheme", u.Scheme, labels.SchemeHTTP, labels.SchemeHTTPS, labels.SchemeH2C)
	if l, has := s.take(lb + "server.url"); has {
		s.fail(l.name, "the gateway sends requests to tasks only")
	}
	failed := s.failed

	s.effect = ignored
	u.RewriteHost = !s.boolean(lb+"passhostheader", true)
	for _, sticky := range s.split(lb+"sticky", ignored) {
		u.Sticky = parseCookie(name, sticky)
	}
	u.Health = HealthCheck{
		Path: s.path(lb + "healthcheck.path"), Host: s.text(lb+"healthcheck.hostname", ""),
		Interval: s.duration(lb+"healthcheck.interval", 30*time.Second), Timeout: s.duration(lb+"healthcheck.timeout", 5*time.Second),
	}
	s.take(lb + "responseforwarding.flushinterval") // responses are never held back
	s.close()
	if failed {
		return nil
	}
	return u
}

func parseCookie(service string, s *section) Cookie {
	defer s.close()
	on := s.boolean("", true) && s.boolean("cookie", true)
	c := Cookie{
		Name:     cmp.Or(read(s, "cookie.name", "", token), stickyName(service)),
		Path:     cmp.Or(s.path("cookie.path"), "/"),
		Domain:   s.text("cookie.domain", ""),
		SameSite: s.word("cookie.samesite", "", "none", "lax", "strict"),
		Secure:   s.boolean("cookie.secure", false),
		HTTPOnly: s.boolean("cookie.httponly", false),
		MaxAge:   int(s.number("cookie.maxage", 0, math.MinInt32, math.MaxInt32)),
	}
	if !on {
		return Cookie{}
	}
	return c
}
