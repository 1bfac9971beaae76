package proxy

import (
	"net/http"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-dev/skep/internal/specs/route"
)

// removeDashboardCookies removes the cookies of the dashboard and of logins from the header of a request.
func removeDashboardCookies(h http.Header) {
	lines := h["Cookie"]
	if !slices.ContainsFunc(lines, hasDashboardCookie) {
		return
	}
	pairs := slices.DeleteFunc(strings.Split(strings.Join(lines, "; "), ";"), isDashboardCookie)
	if rest := strings.TrimSpace(strings.Join(pairs, ";")); rest != "" {
		h["Cookie"] = []string{rest}
	} else {
		delete(h, "Cookie")
	}
}

func hasDashboardCookie(line string) bool {
	if !strings.Contains(line, "skep-") { // a fast path: the names of all these cookies contain it
		return false
	}
	for pair := range strings.SplitSeq(line, ";") {
		if isDashboardCookie(pair) {
			return true
		}
	}
	return false
}

// removeDashboardSetCookies removes the lines of a response's header that would set a cookie of the dashboard or of a login.
func removeDashboardSetCookies(h http.Header) {
	if lines := h["Set-Cookie"]; len(lines) > 0 {
		h["Set-Cookie"] = slices.DeleteFunc(lines, isDashboardCookie)
	}
}

// isDashboardCookie reports whether NAME=VALUE is a cookie of the dashboard or of a login. Browsers send a cookie
// without a name as its value alone, so =NAME=VALUE counts as well.
func isDashboardCookie(pair string) bool {
	name, _, _ := strings.Cut(strings.TrimLeft(pair, "= \t"), "=")
	return route.DashboardCookie(strings.TrimSpace(name)) || strings.HasPrefix(name, route.LoginCookie)
}

// removeCredentials removes from the header of a request what no task may get from a client.
func removeCredentials(h http.Header) {
	removeDashboardCookies(h)
	for name := range h {
		if isUserHeader(name) {
			delete(h, name)
		}
	}
}

// isUserHeader reports whether a task may take a header for one that describes the user. CGI and its successors replace
// hyphens, and some also dots and other signs, with underscores.
func isUserHeader(name string) bool {
	if len(name) < len(headerUser) || !strings.EqualFold(name[2:6], "skep") { // a fast path: X?Skep…
		return false
	}
	name = http.CanonicalHeaderKey(strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '-'
	}, name))
	return name == headerUser || name == headerName || name == headerGroups
}
