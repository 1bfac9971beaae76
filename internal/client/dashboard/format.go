package dashboard

import (
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"html/template"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
)

// functions are those of the templates.
var functions = template.FuncMap{
	"static":  func(name string) string { return Path + "static/" + version() + "/" + name },
	"cron":    scheduleText,
	"icon":    icon,
	"when":    when,
	"bytes":   bytesText,
	"moment":  moment,
	"explain": explain,
	"volumes": volumeNames,
	"cores":   func(nano int64) string { return fmt.Sprintf("%.4g", float64(nano)/1e9) },
	"args":    func(all ...any) []any { return all },
	"count": func(n any, noun string) string {
		if fmt.Sprint(n) == "1" {
			return "1 " + noun
		}
		return fmt.Sprintf("%v %ss", n, noun)
	},
	"digests": func(text string) string { return longDigest.ReplaceAllString(text, "$1…") },
	"commit":  func(id string) string { return id[:min(len(id), 7)] },
	"short":   func(id string) string { return id[:min(len(id), 12)] },
}

var longDigest = regexp.MustCompile(`(@sha256:[0-9a-f]{12})[0-9a-f]+`)

// bytesText returns a size with three digits.
func bytesText(n int64) string {
	size, unit := float64(n), 0
	for ; size >= 999.5; unit++ { // %.3g would write 1e+03
		size /= 1024
	}
	return fmt.Sprintf("%.3g %s", size, []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}[unit])
}

// icon returns a symbol of the layout. Text beside it says the same.
func icon(name string) template.HTML {
	return template.HTML(`<svg class="i" aria-hidden="true"><use href="#i-` + template.HTMLEscapeString(name) + `"/></svg>`) //nolint:gosec // escaped
}

// when returns an element with a time. A script of the page shows how long ago that is.
func when(t time.Time) template.HTML {
	if t.IsZero() {
		return ""
	}
	t = t.UTC()
	return template.HTML(`<time datetime="` + t.Format(time.RFC3339) + `">` + t.Format("Jan 2 15:04:05") + ` UTC</time>`) //nolint:gosec // only digits and names of months
}

// moment returns an element with a time, as the function when does. A script of the page shows its local day and hour.
func moment(t time.Time) template.HTML {
	return template.HTML(strings.Replace(string(when(t)), "<time ", "<time data-exact ", 1)) //nolint:gosec // as in when
}

// shellSafe matches the words that need no quotes in a shell.
var shellSafe = regexp.MustCompile(`^[A-Za-z0-9_@%+=:,./-]+$`)

// commandLine returns a command that a shell reads as these words.
func commandLine(words ...string) string { return "skep " + shellLine(words) }

// shellLine quotes and joins words.
func shellLine(words []string) string {
	words = slices.Clone(words)
	for i, w := range words {
		if !shellSafe.MatchString(w) {
			words[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

// The CSRF token proves that a change was sent by a page of ours: a form has it, and so has a cookie,
// which other sites cannot read.
const (
	cookieToken = "skep-token"
	fieldToken  = "token"
	headerPart  = "Skep-Part" // set by scripts, which want a part of a page
)

// tokenCookie returns the cookie of the token, without a value. With HTTPS it has the prefix __Host-, so that browsers
// let no other host set it.
func tokenCookie(r *http.Request) *http.Cookie {
	c := &http.Cookie{Name: cookieToken, Path: Path, HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if r.TLS != nil {
		c.Name = "__Host-" + cookieToken
		c.Path, c.Secure = "/", true // as the prefix requires
	}

	return c
}

// tokenOf returns the token of a browser, which gets one if it has none.
func tokenOf(w http.ResponseWriter, r *http.Request) string {
	cookie := tokenCookie(r)
	if c, err := r.Cookie(cookie.Name); err == nil && len(c.Value) >= 26 { // the length of rand.Text
		return c.Value
	}

	cookie.Value = rand.Text()
	http.SetCookie(w, cookie)

	return cookie.Value
}

// checkToken refuses a change that no page of ours has sent.
func (h *Handler) checkToken(r *http.Request) error {
	if err := h.origin.Check(r); err != nil {
		return errs.Deniedf("a page of another site may change nothing here")
	}
	c, err := r.Cookie(tokenCookie(r).Name)
	if err != nil || subtle.ConstantTimeCompare([]byte(c.Value), []byte(r.FormValue(fieldToken))) != 1 {
		return errs.Deniedf("the page was opened in another session: load it again")
	}
	return nil
}
