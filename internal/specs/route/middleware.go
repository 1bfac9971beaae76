package route

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Middleware is a pointer to one of the types below. It does not change after Parse.
type Middleware any

type (
	// RedirectScheme redirects requests that came with another scheme.
	RedirectScheme struct {
		Scheme    string
		Port      int // 0 for that of the scheme
		Permanent bool
	}
	// RedirectRegex redirects requests whose URL matches.
	RedirectRegex struct {
		Regex       *regexp.Regexp
		Replacement string
		Permanent   bool
	}
	// BasicAuth asks for a password.
	BasicAuth struct {
		Users        map[string]string // hashes by name: bcrypt, apr1 or SHA-1
		Realm        string
		RemoveHeader bool   // tasks do not get the header Authorization
		UserHeader   string // tasks get the name in this header
	}
	// StripPrefix removes the first prefix that the path has.
	StripPrefix struct{ Prefixes []string }
	// AddPrefix puts a prefix before the path.
	AddPrefix struct{ Prefix string }
	// StripPrefixRegex removes the first match with which the path begins.
	StripPrefixRegex struct{ Patterns []*regexp.Regexp }
	// ReplacePath replaces the matches in the encoded path. If Regex is nil, it replaces the whole path.
	ReplacePath struct {
		Regex       *regexp.Regexp
		Replacement string
	}
	// AllowList refuses addresses outside of Sources.
	AllowList struct {
		Sources  []netip.Prefix
		Strategy IPStrategy `json:",omitzero"`
		Status   int        `json:",omitempty"` // 0 for 403
	}
	// RateLimit is a token bucket for each group of requests.
	RateLimit struct {
		PerSecond float64
		Burst     int
		By        Criterion `json:",omitzero"`
	}
	// InFlightLimit bounds the open requests of each group.
	InFlightLimit struct {
		Amount int
		By     Criterion
	}
	// MaxBody refuses larger bodies of requests.
	MaxBody struct{ Bytes int64 }
	// Compress compresses responses with gzip.
	Compress struct {
		MinBytes int64
		Excluded []string // media types
	}
	// Chain runs other middlewares.
	Chain struct{ Names []string }
	// Invalid stands for a middleware that is not understood and may be a protection.
	Invalid struct{}
)

// kinds has the middlewares that a Route can have. Their type names and fields are the format of Encode.
var kinds = []Middleware{
	&RedirectScheme{}, &RedirectRegex{}, &BasicAuth{}, &StripPrefix{}, &AddPrefix{}, &Headers{}, &AllowList{}, &RateLimit{},
	&MaxBody{}, &Compress{}, &Login{}, &StripPrefixRegex{}, &ReplacePath{}, &InFlightLimit{}, &CORS{}, &AllowedHosts{},
	&SSLRedirect{}, &ForwardAuth{},
}

// Guards reports whether a middleware can keep a request from the tasks.
func Guards(m Middleware) bool {
	switch m.(type) {
	case *Compress, *Headers, *StripPrefix, *StripPrefixRegex, *AddPrefix, *ReplacePath, *RedirectScheme, *SSLRedirect, *CORS:
		return false
	}
	return true
}

// parseMiddleware converts the labels of a middleware. Only kinds and options that are known to protect nothing
// are ignored.
func parseMiddleware(s *section) (definition []Middleware) {
	s.ignore(unsupported, "retry.", "errors.", "circuitbreaker.", "contenttype")
	for _, r := range replacements {
		s.refuse(unsupported+": "+r.advice, r.option)
	}
	if s.failed {
		definition = append(definition, &Invalid{})
	}
	for kind, options := range s.split("", usersRefuse) {
		var parts []Middleware
		if kind == "headers" {
			parts = parseHeaders(options)
		} else if m := parseKind(kind, options); m != nil {
			parts = append(parts, m)
		}
		if options.close(); options.failed && options.effect != ignored {
			parts = []Middleware{&Invalid{}}
		}
		definition = append(definition, parts...)
	}
	return definition
}

// replacements says what to write instead of options that may protect and are not supported.
var replacements = []struct{ option, advice string }{
	{"basicauth.usersfile", "the gateway reads no files, so write the lines of the file into basicauth.users, with commas between them"},
	{"digestauth.", "use basicauth over HTTPS"},
	{"plugin.", "the gateway runs no plugins; for signing in, use forwardauth or the label " + labels.HTTPLogin},
	{"passtlsclientcert.", "the gateway does not ask for client certificates; publish a port of the service instead"},
	{"ratelimit.redis.", "each node counts by itself, so remove the label and divide the average by the number of nodes"},
	{"forwardauth.tls.cert", "the gateway has no client certificate; make the server a service that publishes no port"},
	{"forwardauth.tls.key", "the gateway has no client certificate; make the server a service that publishes no port"},
}

// parseKind converts the options of one kind of middleware. It returns nil for a middleware that does nothing.
func parseKind(kind string, s *section) Middleware {
	switch kind {
	case "redirectscheme":
		s.require("scheme")
		return &RedirectScheme{s.word("scheme", "", "http", "https"), int(s.number("port", 0, 1, math.MaxUint16)), s.boolean("permanent", false)}
	case "redirectregex":
		s.require("replacement")
		return &RedirectRegex{s.regexp("regex"), s.text("replacement", ""), s.boolean("permanent", false)}
	case "basicauth":
		s.require("users")
		return &BasicAuth{read(s, "users", nil, users), s.text("realm", "skep"), s.boolean("removeheader", false), read(s, "headerfield", "", token)}
	case "stripprefix":
		s.require("prefixes")
		s.boolean("forceslash", true) // accepted and ignored: the stripped path is never empty
		return &StripPrefix{s.list("prefixes")}
	case "addprefix":
		s.require("prefix")
		return &AddPrefix{s.path("prefix")}
	case "stripprefixregex":
		s.require("regex")
		return &StripPrefixRegex{s.regexps("regex")}
	case "replacepath":
		s.require("path")
		return &ReplacePath{Replacement: s.text("path", "")}
	case "replacepathregex":
		return &ReplacePath{s.regexp("regex"), s.text("replacement", "")}
	case "ipallowlist", "ipwhitelist":
		s.require("sourcerange")
		strategy := parseIPStrategy(s, "ipstrategy.")
		strategy.Peer = !strategy.Forwarded()
		return &AllowList{s.networks("sourcerange"), strategy, int(s.number("rejectstatuscode", 0, 200, 599))}
	case "chain":
		return &Chain{s.names("middlewares")}
	case "forwardauth":
		return parseForwardAuth(s)
	case "ratelimit":
		average, period, by := s.number("average", 0, 0, math.MaxInt32), s.duration("period", time.Second), parseCriterion(s, Criterion{})
		if burst := s.number("burst", 1, 0, math.MaxInt32); average > 0 {
			return &RateLimit{float64(average) / period.Seconds(), int(max(burst, 1)), by}
		}
	case "inflightreq":
		s.effect = ignored // the limit protects no content, so an invalid one does not take the site down
		if amount, by := s.number("amount", 0, 1, math.MaxInt32), parseCriterion(s, Criterion{Host: true}); amount > 0 {
			return &InFlightLimit{int(amount), by}
		}
	case "buffering":
		s.ignore("the gateway does not buffer", "mem", "maxresponsebodybytes", "retryexpression")
		if n := s.number("maxrequestbodybytes", 0, 0, math.MaxInt64); n > 0 {
			return &MaxBody{n}
		}
	case "compress":
		s.effect = ignored
		if s.boolean("", true) { // the label ….compress itself
			return &Compress{s.number("minresponsebodybytes", 1024, 0, math.MaxInt64), s.list("excludedcontenttypes")}
		}
	}
	return nil
}

// users parses a list of NAME:HASH. Its errors do not contain the hashes.
func users(list string) (map[string]string, error) {
	all := map[string]string{}
	for _, user := range splitList(list) {
		name, hash, _ := strings.Cut(user, ":")
		bcrypt := len(hash) == 60 && strings.HasPrefix(hash, "$2")
		apr1 := strings.HasPrefix(hash, "$apr1$") && strings.Count(hash, "$") == 3
		if !bcrypt && !apr1 && !strings.HasPrefix(hash, "{SHA}") {
			return nil, fmt.Errorf("user %d has no hash of bcrypt, apr1 or SHA-1 (write $ as $$ in stack files only)", len(all)+1)
		}
		all[name] = hash
	}
	if len(all) == 0 {
		return nil, errors.New("the list has no users")
	}
	return all, nil
}

// token accepts the name of a header or cookie.
func token(s string) (string, error) {
	if s == "" || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"(),/:;<=>?@[\]{}`, r) }) {
		return "", fmt.Errorf("%q is not a valid name", s)
	}
	return s, nil
}

// prefixes parses networks. A single address counts as a network of that address alone.
func prefixes(list []string) (all []netip.Prefix, err error) {
	for _, s := range list {
		p, err := netip.ParsePrefix(s)
		if a, addrErr := netip.ParseAddr(s); addrErr == nil {
			p, err = a.Unmap().Prefix(a.Unmap().BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("%q is neither an address nor a network", s)
		}
		all = append(all, p.Masked())
	}
	return all, nil
}
