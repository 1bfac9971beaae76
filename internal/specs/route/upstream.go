package route

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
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

// HealthCheck is a request that a task must answer. If Path is empty, there is none.
type HealthCheck struct {
	Path, Host        string
	Interval, Timeout time.Duration
	// If Port or Scheme is zero, that of the requests is used. If Method is empty, it is GET.
	Port           uint16 `json:",omitempty"`
	Scheme, Method string `json:",omitempty"`
	// Headers has sorted lines NAME:VALUE, because an Upstream is a key of maps.
	Headers string `json:",omitempty"`
	// If Status is zero, all below 400 pass. A redirect is not followed, and passes too unless ExactStatus is set.
	Status      int  `json:",omitempty"`
	ExactStatus bool `json:",omitempty"`
}

// Passes reports whether a task that answers with the status is healthy.
func (h *HealthCheck) Passes(status int) bool {
	return status == h.Status || h.Status == 0 && status < 400 || status/100 == 3 && !h.ExactStatus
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
	failed := s.failed // the options below are ignored if they are not valid, and do not fail the upstream

	s.effect = ignored
	u.RewriteHost = !s.boolean(lb+"passhostheader", true)
	for _, sticky := range s.split(lb+"sticky", ignored) {
		u.Sticky = parseCookie(name, sticky)
	}
	for _, check := range s.split(lb+"healthcheck", ignored) {
		u.Health = parseHealthCheck(check)
	}
	s.take(lb + "responseforwarding.flushinterval") // responses are never held back
	s.close()
	if failed {
		return nil
	}
	return u
}

// parseHealthCheck returns no check if it could ask the wrong thing, since that would take all tasks out of service.
func parseHealthCheck(s *section) HealthCheck {
	defer s.close()
	h := HealthCheck{
		Path: s.path("path"), Host: s.text("hostname", ""),
		Interval: s.duration("interval", 30*time.Second), Timeout: s.duration("timeout", 5*time.Second),
		ExactStatus: !s.boolean("followredirects", true),
	}
	valid := s.tolerate("the health check is not run", func() {
		s.word("mode", "", "http") // only validated: no other mode is supported
		h.Port, h.Status = uint16(s.number("port", 0, 0, math.MaxUint16)), int(s.number("status", 0, 0, 599))
		h.Scheme = s.word("scheme", "", labels.SchemeHTTP, labels.SchemeHTTPS, labels.SchemeH2C)
		h.Method = strings.ToUpper(read(s, "method", "", token))
		headers := s.table("headers.")
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			h.Headers += name + ":" + headers[name] + "\n"
		}
	})
	if !valid || h.Path == "" {
		return HealthCheck{}
	}
	return h
}

func parseCookie(service string, s *section) Cookie {
	defer s.close()
	on := s.boolean("", true) && s.boolean("cookie", true) // the labels ….sticky and ….sticky.cookie themselves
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
