package dashboard

import (
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/containerd/errdefs"
)

const (
	// paramNext has the page that a browser opens after the sign-in. cookieNext has it while the browser is at the
	// OpenID provider.
	paramNext  = "next"
	cookieNext = "__Host-skep-next"
	nextTime   = 15 * time.Minute
	maxNext    = 1 << 10 // bytes

	// headerSignIn tells a script where its user can sign in again.
	headerSignIn = "Skep-Sign-In"
)

var errNoSession = errdefs.ErrUnauthenticated.WithMessage("your session has ended: sign in again")

// askToSignIn answers a request without a session.
func (h *Handler) askToSignIn(w http.ResponseWriter, r *http.Request) {
	switch {
	case wantsStream(r), r.Header.Get(headerPart) != "":
		w.Header().Set(headerSignIn, signInPath)
		http.Error(w, message(errNoSession), http.StatusUnauthorized)
	case r.Method == http.MethodGet:
		http.Redirect(w, r, withNext(signInPath, r.URL.RequestURI()), http.StatusSeeOther)
	default:
		h.showSignIn(w, r, errNoSession)
	}
}

// ownPage returns target if it is a page of the dashboard, and otherwise Path. Anyone can send a link with a target.
func ownPage(target string) string {
	u, err := url.Parse(target)
	if err != nil || len(target) > maxNext {
		return Path
	}

	page := url.URL{Path: path.Clean(u.Path), RawQuery: u.Query().Encode()}
	if !strings.HasPrefix(page.Path, Path) || strings.HasPrefix(page.Path, signInPath) {
		return Path
	}

	return page.String()
}

// nextPage returns the page that a request to sign in leads to.
func nextPage(r *http.Request) string { return ownPage(r.URL.Query().Get(paramNext)) }

// withNext returns the URL of a step of the sign-in that leads to target.
func withNext(step, target string) string {
	page := ownPage(target)
	if page == Path || page == Path+"stacks" {
		return step
	}

	return step + "?" + url.Values{paramNext: {page}}.Encode()
}

// storeNextPage keeps the next page in a browser that leaves for the OpenID provider.
func storeNextPage(w http.ResponseWriter, r *http.Request) {
	http.SetCookie(w, &http.Cookie{
		Name: cookieNext, Value: url.QueryEscape(nextPage(r)), Path: "/", MaxAge: int(nextTime.Seconds()),
		Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	})
}

// storedNextPage returns the page of storeNextPage.
func storedNextPage(r *http.Request) string {
	cookie, err := r.Cookie(cookieNext)
	if err != nil {
		return Path
	}

	target, _ := url.QueryUnescape(cookie.Value) // "" after an error

	return ownPage(target)
}
