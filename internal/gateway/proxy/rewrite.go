package proxy

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/specs/route"
)

func stripPrefix(x *exchange, m *route.StripPrefix) {
	for _, prefix := range m.Prefixes {
		if prefix = strings.TrimSuffix(prefix, "/"); x.cutPrefix(prefix) {
			x.Header.Add("X-Forwarded-Prefix", prefix)
			return
		}
	}
}

func stripPrefixRegex(x *exchange, m *route.StripPrefixRegex) {
	for _, re := range m.Patterns {
		if match := re.FindString(x.URL.Path); match != "" && x.cutPrefix(strings.TrimSuffix(match, "/")) {
			x.Header.Add("X-Forwarded-Prefix", (&url.URL{Path: match}).EscapedPath())
			return
		}
	}
}

// cutPrefix removes a prefix from the path, and reports whether the path had it. It removes whole segments only.
// Otherwise /appadmin would reach the task as /admin, past a router that protects /app/admin.
func (x *exchange) cutPrefix(prefix string) bool {
	rest, found := strings.CutPrefix(x.URL.Path, prefix)
	if !found || rest != "" && rest[0] != '/' {
		return false
	}
	if rest == "" {
		rest = "/"
	}
	// net/url ignores a RawPath that is not an encoding of Path.
	x.URL.Path, x.URL.RawPath = rest, strings.TrimPrefix(x.URL.RawPath, prefix)
	return true
}

// replacePath rewrites the path. It refuses a result with a dot segment, by which a client would leave the directory
// of the replacement.
func replacePath(x *exchange, m *route.ReplacePath) {
	from, to := decodeUnreserved(x.URL.EscapedPath()), m.Replacement
	if m.Regex != nil {
		var matched bool
		if to, matched = x.replaceMatches(m.Regex, from, to); !matched {
			return
		}
	}
	if !strings.HasPrefix(to, "/") {
		to = "/" + to
	}
	decoded, err := url.PathUnescape(to)
	if err != nil || hasDotSegment(decoded) {
		x.fail(http.StatusBadRequest)
		return
	}
	x.URL.Path, x.URL.RawPath = decoded, to
	x.Header.Set("X-Replaced-Path", from)
}

// encodedUnreserved matches the encodings of letters, digits and "-._~", which RFC 3986 makes equal to these.
var encodedUnreserved = regexp.MustCompile(`(?i)%(2[de]|3[0-9]|[46][1-9a-f]|[57][0-9a]|5f|7e)`)

// decodeUnreserved decodes the unreserved characters, so that a client cannot avoid a match by encoding a letter.
func decodeUnreserved(path string) string {
	return encodedUnreserved.ReplaceAllStringFunc(path, func(code string) string {
		plain, _ := url.PathUnescape(code)
		return plain
	})
}
