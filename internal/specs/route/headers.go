package route

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// The parts of Traefik's middleware headers.
type (
	// Headers sets headers, by their names in lower case. An empty value removes one.
	Headers struct {
		Request, Response map[string]string
		HSTS              string // Strict-Transport-Security, for HTTPS only
		// SecureIf has headers of which one marks a request as HTTPS.
		SecureIf map[string]string `json:",omitempty"`
	}
	// CORS answers preflight requests, and tells browsers which origins may read the responses.
	CORS struct {
		Origins                   []string // "*" for all
		Patterns                  []*regexp.Regexp
		Methods, Headers, Exposed string // values of headers
		Credentials, Vary         bool
		MaxAge                    int64 // seconds
	}
	// AllowedHosts refuses requests for other hosts.
	AllowedHosts struct {
		Hosts []string
		// HostHeaders are read instead of Host: the first one that the request has.
		HostHeaders []string
	}
	// SSLRedirect redirects to HTTPS, as the options ssl… of Traefik 2 do.
	SSLRedirect struct {
		Host                 string // "" for that of the request
		ForceHost, Temporary bool
		HostHeaders          []string          // as in AllowedHosts
		SecureIf             map[string]string // as in Headers
	}
)

func parseHeaders(s *section) (parts []Middleware) {
	h, hostHeaders := parseHeaderValues(s), s.list("hostsproxyheaders")
	if hosts := s.list("allowedhosts"); len(hosts) > 0 {
		parts = append(parts, &AllowedHosts{hosts, hostHeaders})
	}
	// An invalid value below is ignored and does not make the routers refuse: without CORS a browser allows less, and
	// without the options ssl… the route's own choice of HTTPS holds.
	s.tolerate(ignored, func() {
		h.SecureIf = s.table("sslproxyheaders.")
		redirect := &SSLRedirect{s.text("sslhost", ""), s.boolean("sslforcehost", false), s.boolean("ssltemporaryredirect", false), hostHeaders, h.SecureIf}
		if s.boolean("sslredirect", false) || redirect.Temporary {
			parts = append(parts, redirect)
		}
		if cors := parseCORS(s); cors != nil {
			parts = append(parts, cors)
		}
		if l := s.labels["isdevelopment"]; s.boolean("isdevelopment", false) {
			s.fail(l.name, "the other options always hold, so remove those that are not wanted")
		}
	})
	s.ignore("write accesscontrolalloworiginlist", "accesscontrolalloworigin")
	s.ignore("browsers no longer pin keys", "publickey")
	s.ignore(unsupported, "accesscontrol", "ssl")
	return append(parts, h)
}

// parseCORS returns nil if no option is set.
func parseCORS(s *section) *CORS {
	joined := func(key string) string { return strings.Join(s.list(key), ",") }
	c := &CORS{
		Origins: s.list("accesscontrolalloworiginlist"), Patterns: s.regexps("accesscontrolalloworiginlistregex"),
		Methods: joined("accesscontrolallowmethods"), Headers: joined("accesscontrolallowheaders"), Exposed: joined("accesscontrolexposeheaders"),
		Credentials: s.boolean("accesscontrolallowcredentials", false), Vary: s.boolean("addvaryheader", false),
		MaxAge: s.number("accesscontrolmaxage", 0, -1, math.MaxInt64),
	}
	if len(c.Origins)+len(c.Patterns) == 0 && c.Methods+c.Headers+c.Exposed == "" && !c.Credentials && !c.Vary && c.MaxAge == 0 {
		return nil
	}
	return c
}

func parseHeaderValues(s *section) *Headers {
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
		if !settable(name) {
			s.fail(l.name, fmt.Sprintf("the header %q cannot be set", name))
		}
		into[name] = s.text(key, "")
	}
	return h
}

// settable reports whether a name in lower case is that of a header which does not frame the message.
func settable(name string) bool {
	_, err := token(name)
	return err == nil && name != "content-length" && name != "transfer-encoding"
}
