package route

import (
	"cmp"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Request is what rules look at.
type Request struct {
	*http.Request
	Hostname string // in lower case, without port and trailing dot
	Path     string // decoded and cleaned
	// Peer is the other end of the connection, or the address that the PROXY protocol names. Client is the same, or the
	// address that was found behind trusted proxies.
	Peer, Client netip.Addr
	// ForwardedFor has the lines of X-Forwarded-For as a trusted proxy sent them. It is nil for other peers.
	ForwardedFor []string
	// TestPeer is set if Settings.AllowLists has that value.
	TestPeer bool
}

// Listed returns the address that ClientIP tests, and ipallowlist without an ipstrategy.
func (r *Request) Listed() netip.Addr {
	if r.TestPeer {
		return r.Peer
	}
	return r.Client
}

type operator int

const (
	leaf    operator = iota
	unknown          // a matcher that is not understood
	and
	or
	not
)

// Rule is a condition on requests.
type Rule struct {
	op       operator
	operands []*Rule
	test     func(*Request) bool // of a leaf
	named    []labels.HostPath   // the hosts or paths of a leaf
	pattern  *regexp.Regexp      // of a leaf that is a HostRegexp
	text     string              // of a whole rule, as it was parsed
}

func claimRule(claim labels.HostPath) *Rule {
	return &Rule{named: []labels.HostPath{claim}, test: func(r *Request) bool {
		rest, below := strings.CutPrefix(r.Path, claim.Path)
		return r.Hostname == claim.Host && below && (rest == "" || rest[0] == '/')
	}}
}

// Match reports whether a request matches. If the rule has matchers that are not understood, it reports whether
// the request could match.
func (r *Rule) Match(req *Request) bool { return r.match(req, true) }

// match evaluates the rule. assumed is the result of matchers that are not understood; it flips below a negation.
func (r *Rule) match(req *Request, assumed bool) bool {
	switch r.op {
	case leaf:
		return r.test(req)
	case unknown:
		return assumed
	case not:
		return !r.operands[0].match(req, !assumed)
	}
	for _, operand := range r.operands {
		// The first true operand decides an or, and the first false one an and.
		if operand.match(req, assumed) == (r.op == or) {
			return r.op == or
		}
	}
	return r.op == and
}

// Hosts returns the sorted host names of the rule, and whether it matches no others.
func (r *Rule) Hosts() (hosts []string, only bool) {
	only = true
	for _, place := range r.places() {
		if place.Host == "" {
			only = false
		} else {
			hosts = append(hosts, place.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts), only
}

// String returns the text of a rule from parseRule.
func (r *Rule) String() string { return r.text }

// Patterns returns the expressions of the rule's HostRegexp matchers, without negated ones.
func (r *Rule) Patterns() (all []*regexp.Regexp) {
	if r.pattern != nil {
		return []*regexp.Regexp{r.pattern}
	}
	if r.op != not {
		for _, operand := range r.operands {
			all = append(all, operand.Patterns()...)
		}
	}
	return all
}

// maxPlaces bounds the combinations of hosts and paths in places.
const maxPlaces = 1000

// places returns hosts and paths that cover all requests that match. An empty host or path stands for any.
func (r *Rule) places() (all []labels.HostPath) {
	switch {
	case r.op == or:
		for _, operand := range r.operands {
			all = append(all, operand.places()...)
		}
	case r.op == and:
		all = r.operands[0].places()
		for _, operand := range r.operands[1:] {
			all = intersect(all, operand.places())
		}
	case len(r.named) > 0:
		all = r.named
	default:
		all = []labels.HostPath{{}}
	}
	return all
}

// intersect returns hosts and paths that cover the requests which both lists cover. If there would be too many, it
// returns left, which covers them too.
func intersect(left, right []labels.HostPath) (all []labels.HostPath) {
	if len(left)*len(right) > maxPlaces {
		return left
	}
	for _, a := range left {
		for _, b := range right {
			if a.Host == "" || b.Host == "" || a.Host == b.Host {
				// If one path is a prefix of the other, max is the longer one. Otherwise either covers the intersection.
				all = append(all, labels.HostPath{Host: cmp.Or(a.Host, b.Host), Path: max(a.Path, b.Path)})
			}
		}
	}
	return all
}
