package proxy

import (
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/route"
)

// cleanURL removes dot segments and empty segments from the path of u, and returns the decoded path for rules. It
// reports false for a path in which some servers would still find a parent directory.
func cleanURL(u *url.URL) (string, bool) {
	clean := cleanPath(u.Path)
	if clean != u.Path {
		// Encoded slashes stay as they are unless they hide a dot segment.
		raw := cleanPath(u.EscapedPath())
		decoded, _ := url.PathUnescape(raw)
		if u.Path, u.RawPath = decoded, raw; hasDotSegment(decoded) {
			u.Path, u.RawPath = clean, ""
		} else {
			clean = cleanPath(decoded)
		}
	}
	return clean, !hasDotSegment(clean)
}

// cleanPath is path.Clean for an absolute path, and keeps a trailing slash.
func cleanPath(p string) string {
	if !strings.HasPrefix(p, "/") {
		p = "/" + p
	}
	clean := path.Clean(p)
	if clean == "/" || !strings.HasSuffix(p, "/") {
		return clean
	}
	if len(p) == len(clean)+1 { // only the trailing slash was removed: avoid an allocation
		return p
	}
	return clean + "/"
}

// hasDotSegment reports whether a path has a segment "." or "..". It also finds them between backslashes, as Windows
// does, and with parameters, as Tomcat does.
func hasDotSegment(p string) bool {
	if !strings.Contains(p, "/.") && !strings.Contains(p, `\.`) {
		return false
	}
	for segment := range strings.FieldsFuncSeq(p, func(r rune) bool { return r == '/' || r == '\\' }) {
		if name, _, _ := strings.Cut(segment, ";"); name == "." || name == ".." {
			return true
		}
	}
	return false
}

// sentPath returns the encoded path as the client sent it, without its empty segments unless raw is set. It returns ""
// if the task is to get the cleaned path: the sent one has no encoded slash (and, with raw, no empty segment), has a
// dot segment, which RFC 3986 allows any recipient to remove, or equals the cleaned one.
func (x *exchange) sentPath(raw bool) string {
	if target, _, _ := strings.Cut(x.RequestURI, "?"); !hasEncodedSlash(target) && (!raw || !strings.Contains(target, "//")) {
		return ""
	}
	u, err := url.ParseRequestURI(x.RequestURI)
	if err != nil {
		return ""
	}
	sent := u.EscapedPath()
	for segment := range strings.SplitSeq(sent, "/") {
		if name := unescape(segment); name == "." || name == ".." {
			return ""
		}
	}
	if !raw {
		sent = cleanPath(sent)
	}
	if sent == x.URL.EscapedPath() {
		return ""
	}
	return sent
}

// keepSentPath lets the task get the path as it was sent, although rules and middlewares see the cleaned one. Servers
// differ in how they interpret it, so the task gets the cleaned path unless each interpretation routes to m.
func (x *exchange) keepSentPath(t *table, m match) {
	sent := x.sentPath(m.router.RawPath)
	if sent == "" {
		return
	}
	// Middlewares may change head, which is the same in both paths. So the tail must not climb out of head with "..",
	// and must have no dot segments if the path has semicolons or backslashes, which servers read differently.
	cleaned := x.URL.EscapedPath()
	head := commonSegments(sent, cleaned)
	tail, cleanedTail := sent[len(head):], cleaned[len(head):]
	tailHasDots := hasDotSegment(unescape(tail))
	if strings.HasPrefix(path.Clean("."+unescape(tail))+"/", "../") || tailHasDots && hasParameters(unescape(sent)) {
		return
	}
	defer func(original string) { x.Path = original }(x.Path) // the loop sets x.Path, which lookUp reads
	for _, x.Path = range sentReadings(head, tail) {
		if x.lookUp(t) != m {
			return
		}
	}
	x.restorePath = func() {
		// The sent tail comes back only if no middleware has changed the cleaned one. A tail that servers may resolve to
		// another path also stays cleaned if a middleware has decided by the path.
		prefix, intact := strings.CutSuffix(x.URL.EscapedPath(), cleanedTail)
		restored := prefix + tail
		ambiguous := tailHasDots || strings.HasPrefix(restored, "//")
		if intact && !(ambiguous && slices.ContainsFunc(m.router.Middlewares, decidesByPath)) {
			x.URL.Path, x.URL.RawPath = unescape(restored), restored
		}
	}
}

// commonSegments returns the longest prefix of two absolute paths that is followed by a slash in both.
func commonSegments(a, b string) string {
	end := 0
	for i := 0; i < min(len(a), len(b)) && a[i] == b[i]; i++ {
		if a[i] == '/' {
			end = i
		}
	}
	return a[:end]
}

// sentReadings returns the decoded paths that a server may take the encoded path head+tail for. It may or may not
// merge slashes, decode slashes and resolve dot segments, and a parser of URLs takes what follows // for a host.
func sentReadings(head, tail string) (all []string) {
	forms := []string{head + tail, cleanPath(head + tail)}
	if strings.HasPrefix(tail, "//") {
		_, rest, _ := strings.Cut(strings.TrimLeft(tail, "/"), "/")
		forms = append(forms, head+"/"+rest, cleanPath(head+"/"+rest))
	}
	for _, form := range forms {
		u := &url.URL{Path: unescape(form)}
		resolved := new(url.URL).ResolveReference(u).Path
		all = append(all, unescapeExceptSlashes(form), u.Path, cleanPath(u.Path), resolved, cleanPath(resolved))
		if hasParameters(u.Path) {
			all = append(all, readings(u)...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// decidesByPath reports whether a middleware may treat a request differently because of its path.
func decidesByPath(m route.Middleware) bool {
	switch m.(type) {
	case *route.AllowList, *route.BasicAuth, *route.RateLimit, *route.MaxBody, *route.AllowedHosts, *route.InFlightLimit,
		*route.Compress, *route.Headers, *route.StripPrefix, *route.AddPrefix, *route.RedirectScheme, *route.CORS, *route.SSLRedirect:
		return false
	}
	return true
}

func hasEncodedSlash(p string) bool { return strings.Contains(p, "%2F") || strings.Contains(p, "%2f") }

// unescape decodes a path that net/url has accepted.
func unescape(p string) string {
	decoded, _ := url.PathUnescape(p)
	return decoded
}

func unescapeExceptSlashes(p string) string {
	return unescape(strings.ReplaceAll(strings.ReplaceAll(p, "%2F", "%252F"), "%2f", "%252F"))
}
