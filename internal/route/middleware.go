package route

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"time"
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
	// Headers sets headers, by their names in lower case. An empty value removes one.
	Headers struct {
		Request, Response map[string]string
		HSTS              string // Strict-Transport-Security, for HTTPS only
	}
	// AllowList refuses clients outside of Sources.
	AllowList struct{ Sources []netip.Prefix }
	// RateLimit is a token bucket for each client.
	RateLimit struct {
		PerSecond float64
		Burst     int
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
	&MaxBody{}, &Compress{}, &Login{},
}

// Guards reports whether a middleware can keep a request from the tasks.
func Guards(m Middleware) bool {
	switch m.(type) {
	case *Compress, *Headers, *StripPrefix, *AddPrefix, *RedirectScheme:
		return false
	}
	return true
}

// parseMiddleware converts the labels of a middleware. Only kinds and options that are known to protect nothing
// are ignored.
func parseMiddleware(s *section) (definition []Middleware) {
	s.ignore(unsupported, "retry.", "errors.", "circuitbreaker.", "inflightreq.", "contenttype")
	for kind, options := range s.split("", usersRefuse) {
		m := parseKind(kind, options)
		options.close()
		if options.failed && options.effect != ignored {
			m = &Invalid{}
		}
		if m != nil {
			definition = append(definition, m)
		}
	}
	return definition
}

// parseKind returns nil for a middleware that does nothing.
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
		s.boolean("forceslash", true) // a path is never empty
		return &StripPrefix{s.list("prefixes")}
	case "addprefix":
		s.require("prefix")
		return &AddPrefix{s.path("prefix")}
	case "ipallowlist", "ipwhitelist":
		s.require("sourcerange")
		return &AllowList{read(s, "sourcerange", nil, func(v string) ([]netip.Prefix, error) { return prefixes(splitList(v)) })}
	case "chain":
		return &Chain{s.names("middlewares")}
	case "headers":
		return parseHeaders(s)
	case "ratelimit":
		s.ignore("the limit is by client address", "sourcecriterion.")
		average, period := s.number("average", 0, 0, math.MaxInt32), s.duration("period", time.Second)
		if burst := s.number("burst", 1, 0, math.MaxInt32); average > 0 {
			return &RateLimit{float64(average) / period.Seconds(), int(max(burst, 1))}
		}
	case "buffering":
		s.ignore("the gateway does not buffer", "mem", "maxresponsebodybytes", "retryexpression")
		if n := s.number("maxrequestbodybytes", 0, 0, math.MaxInt64); n > 0 {
			return &MaxBody{n}
		}
	case "compress":
		s.effect = ignored
		if s.boolean("", true) {
			return &Compress{s.number("minresponsebodybytes", 1024, 0, math.MaxInt64), s.list("excludedcontenttypes")}
		}
	}
	return nil
}

func parseHeaders(s *section) *Headers {
	h := &Headers{Request: map[string]string{}, Response: map[string]string{}}
	for _, o := range []struct{ key, header, value string }{
		{"framedeny", "x-frame-options", "DENY"},
		{"contenttypenosniff", "x-content-type-options", "nosniff"},
		{"browserxssfilter", "x-xss-protection", "1; mode=block"},
	} {
		if s.boolean(o.key, false) {
			h.Response[o.header] = o.value
		}
	}
	for key, header := range map[string]string{
		"customframeoptionsvalue": "x-frame-options", "custombrowserxssvalue": "x-xss-protection",
		"contentsecuritypolicy": "content-security-policy", "contentsecuritypolicyreportonly": "content-security-policy-report-only",
		"referrerpolicy": "referrer-policy", "permissionspolicy": "permissions-policy", "featurepolicy": "feature-policy",
	} {
		if value := s.text(key, ""); value != "" {
			h.Response[header] = value
		}
	}
	seconds := s.number("stsseconds", 0, 0, math.MaxInt64)
	hsts := "max-age=" + strconv.FormatInt(seconds, 10)
	if s.boolean("stsincludesubdomains", false) {
		hsts += "; includeSubDomains"
	}
	if s.boolean("stspreload", false) {
		hsts += "; preload"
	}
	if always := s.boolean("forcestsheader", false); seconds > 0 && always {
		h.Response["strict-transport-security"] = hsts
	} else if seconds > 0 {
		h.HSTS = hsts
	}
	for key, l := range s.labels {
		kind, name, _ := strings.Cut(key, ".")
		into := map[string]map[string]string{"customrequestheaders": h.Request, "customresponseheaders": h.Response}[kind]
		if into == nil {
			continue
		}
		if _, err := token(name); err != nil || name == "content-length" || name == "transfer-encoding" {
			s.fail(l.name, fmt.Sprintf("the header %q cannot be set", name))
		}
		into[name] = s.text(key, "")
	}
	s.ignore(unsupported, "accesscontrol", "addvaryheader", "ssl", "hostsproxyheaders", "isdevelopment", "publickey")
	return h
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
