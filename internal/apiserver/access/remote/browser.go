package remote

import (
	"crypto/hmac"
	"crypto/rand"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// browserCookie has a mark for each user who has signed in with a password in a browser. A mark opens nothing. It gives
// the browser a budget of attempts that others cannot use up.
const (
	browserCookie = "__Host-skep-browser"
	browserTime   = 365 * 24 * time.Hour
	maxMarks      = 8
)

// marksOf returns the marks of a browser, the newest first. Each is a random id with its signature.
func marksOf(r *http.Request) []string {
	cookie, err := r.Cookie(browserCookie)
	if err != nil {
		return nil
	}

	marks := strings.Split(cookie.Value, ":")
	return marks[:min(len(marks), maxMarks)]
}

// markFor returns the mark that a browser has for a grant, or "".
func markFor(r *http.Request, v store.View, g *cluster.Grant) string {
	key := accountKey(v, g, "browser")
	for _, mark := range marksOf(r) {
		id, signature, _ := strings.Cut(mark, ".")
		if hmac.Equal([]byte(signature), []byte(sign(key, id))) {
			return mark
		}
	}

	return ""
}

// rememberBrowser gives a browser a mark for a grant, or renews the one that it has.
func rememberBrowser(w http.ResponseWriter, r *http.Request, v store.View, g *cluster.Grant) {
	mark := markFor(r, v, g)
	if mark == "" {
		id := rand.Text()
		mark = id + "." + sign(accountKey(v, g, "browser"), id)
	}

	others := slices.DeleteFunc(marksOf(r), func(other string) bool { return other == mark })
	marks := append([]string{mark}, others[:min(len(others), maxMarks-1)]...)
	setCookie(w, browserCookie, strings.Join(marks, ":"), browserTime)
}

// budgetOf returns the budget that a browser's attempt for a grant counts against. A new password starts new budgets.
func budgetOf(r *http.Request, v store.View, g *cluster.Grant, w work) budget {
	return budget{work: w, account: string(accountKey(v, g, "budget")), browser: markFor(r, v, g)}
}
