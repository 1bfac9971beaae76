package certs

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	maxBackoff = 24 * time.Hour
	// startPause is the first wait if the authority could not connect to a node. The gateway that starts first may order
	// before the others listen.
	startPause = 30 * time.Second
	// connectionAttempts is the number of failures after which the wait grows even if the authority could not connect.
	// It picks one of a name's addresses, so a dead server fails orders at random.
	connectionAttempts = 24
	// disagreementPause spaces the writes of nodes that disagree about a name, as they do while the gateway is
	// updated to another directory.
	disagreementPause = time.Minute
)

// host is what a node knows about a managed name.
type host struct {
	name       string
	source     string // one of package certstatus
	authority  string
	directory  string
	publicOnly bool // the directory certifies public names only
	// awaitsWildcard means that the first order of a wildcard that covers the name is under way.
	awaitsWildcard bool

	cert           *certificate // nil if there is none from source
	renewAt        time.Time
	status         certstatus.Status
	statusModified time.Time

	// byDNS means that the last order used the DNS challenge. If the gateway has one, notByDNS says why it did not.
	byDNS    bool
	notByDNS string
}

// ownsCertificate reports whether cert was ordered for this name from the present authority, and so is no substitute
// such as a wildcard. A certificate without DNS names is one for an IP address.
func (h host) ownsCertificate() bool {
	return h.cert != nil && h.cert.authority == h.authority && (len(h.cert.Leaf.DNSNames) == 0 || slices.Contains(h.cert.Leaf.DNSNames, h.name))
}

type action int

const (
	actionNone   action = iota
	actionReport        // write the status
	actionIssue         // obtain a certificate
)

// plan returns what is to be done for the name now. With actionNone it also returns when that changes, or zero.
func (h host) plan(now time.Time) (action, time.Time) {
	next := h.renewAt
	switch {
	case h.source == certstatus.SourceSecret:
		next = h.cert.Leaf.NotAfter
	case h.obstacle() != "" || h.awaitsWildcard: // no order, but the status may be outdated
	case h.cert == nil || !now.Before(h.renewAt):
		if at := h.nextAttempt(); now.Before(at) {
			return actionNone, at
		}
		return actionIssue, time.Time{}
	}
	if !h.describe(now).Equal(h.status) {
		return actionReport, time.Time{}
	}
	if next.Before(now) {
		return actionNone, time.Time{}
	}
	return actionNone, next
}

// statusApplies reports whether the stored status is about the present source of the name.
func (h host) statusApplies() bool {
	return h.status.Source == h.source && h.status.Directory == h.directory
}

func (h host) failures() int {
	if !h.statusApplies() {
		return 0
	}
	return h.status.Failures
}

// nextAttempt returns the time before which the name must not be ordered, or zero. A failure at another directory
// delays the order only by disagreementPause.
func (h host) nextAttempt() time.Time {
	switch {
	case h.statusApplies():
		return h.status.NextAttempt
	case h.status.Source == h.source && h.status.Failures > 0:
		return h.statusModified.Add(disagreementPause)
	}
	return time.Time{}
}

const localHint = "set the label " + labels.HTTPTLS + "=" + labels.TLSLocal + " or add a certificate as a secret"

// obstacle returns why no certificate can be ordered for the name, or "".
func (h host) obstacle() string {
	switch {
	case h.source != certstatus.SourceACME:
		return ""
	case h.directory == "":
		return "the gateway has no ACME directory: configure one, " + localHint
	case h.publicOnly && !labels.PublicHost(h.name):
		return "a public CA cannot certify this name: " + localHint
	}
	return ""
}

// describe returns the status of the name if no order has failed.
func (h host) describe(now time.Time) certstatus.Status {
	s := certstatus.Status{Name: h.name, Source: h.source, Directory: h.directory, Error: h.obstacle()}
	if h.cert != nil {
		s.Secret, s.Issuer, s.Expires, s.Renews = h.cert.secret, h.cert.issuer, h.cert.Leaf.NotAfter, h.renewAt
	}
	if h.source == certstatus.SourceSecret && h.cert.expired(now) {
		s.Error = "the certificate has expired: replace the secret"
	}
	return s
}

// failed returns the status after a failed order. The wait begins at initial and doubles with each failure, unless the
// authority names one. This keeps within the authority's rate limits, which count all clients of a domain together.
func (h host) failed(err error, now time.Time, initial time.Duration) certstatus.Status {
	s := h.describe(now)
	s.Error, s.Failures = shorten(err.Error()), h.failures()+1
	if _, isDNSError := errors.AsType[dnsError](err); !isDNSError && !h.byDNS {
		s.Error += h.adviceAfter(err)
	}
	backoff := func(base time.Duration, after int) time.Duration {
		return min(base<<min(max(s.Failures-after, 0), 20), maxBackoff)
	}
	wait := backoff(initial, 1)
	switch r, _ := errors.AsType[refusal](err); {
	case r.retryAfter > 0:
		wait = max(r.retryAfter, backoff(time.Second, 1))
	case s.Failures == 1 && !h.byDNS && notListening(r.problem): // the other gateways may still be starting
		wait = min(wait, startPause)
	case !h.byDNS && r.problem.Type == acme.ProblemTypeConnection:
		wait = backoff(initial, connectionAttempts)
	}
	s.NextAttempt = now.Add(wait).UTC()
	return s
}

// adviceAfter returns what is appended to the error of an order with the HTTP challenge, or "".
func (h host) adviceAfter(err error) (advice string) {
	isAddress := labels.HostAddr(h.name).IsValid()
	isPublic := labels.PublicHost(h.name) || publicAddress(h.name)
	if r, _ := errors.AsType[refusal](err); isPublic && notListening(r.problem) {
		advice = "; the CA must reach the port 80: open the ports 80 and 443 in the firewall of your cloud provider, " +
			"and run 'skep gateway retry'"
	}

	switch {
	case isAddress && !isPublic: // the DNS challenge cannot prove an address
		advice += "; for a private address, " + localHint
	case isAddress:
	case h.notByDNS != "":
		advice += "; the DNS challenge was not used, because " + h.notByDNS
	case !isPublic:
		advice += "; for a private name, use the DNS challenge (skep gateway update --dns), " + localHint
	}

	return advice
}

// notListening reports whether the authority's connection for the HTTP challenge was refused or timed out.
func notListening(p acme.Problem) bool {
	text := strings.ToLower(p.Detail)
	return p.Type == acme.ProblemTypeConnection && (strings.Contains(text, "connection refused") || strings.Contains(text, "timeout"))
}

// unreachable returns the status of a name that no node could order.
func (h host) unreachable(err error, node string, now time.Time) certstatus.Status {
	s := h.describe(now)
	if s.Error = err.Error(); h.source == certstatus.SourceACME {
		s.Error = shorten("no node can reach the CA; " + node + ": " + s.Error)
	}
	s.Unreachable, s.Failures = true, h.failures()
	return s
}

// shorten bounds a message, which may quote a response of any size.
func shorten(message string) string {
	const limit = 1000
	if len(message) > limit {
		message = message[:limit] + "…"
	}
	return strings.ToValidUTF8(message, "")
}
