package proxy

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/specs/route"
)

// The headers that describe the user to a task.
const (
	headerUser   = "X-Skep-User"
	headerName   = "X-Skep-Name"
	headerGroups = "X-Skep-Groups"
)

const (
	verifierTime = time.Hour // that a user has to sign in
	maxCookie    = 4096
	maxReturn    = 2500 // bytes of the escaped path and query to which a browser returns
	maxHostname  = 253
)

// newLogin returns the step that admits only requests with a session.
func newLogin(m *route.Login) step {
	origins := http.NewCrossOriginProtection()
	return func(x *exchange) {
		if !x.secure {
			x.demandHTTPS()
			return
		}
		id := x.router.service.id
		// The host is cut to bound the key. One byte more than a valid name keeps a longer one from matching any.
		key := sessionKey{m, route.SessionCheck{
			Service: id, Host: x.Hostname[:min(len(x.Hostname), maxHostname+1)], Session: x.loginCookie(route.LoginCookie + "-" + id),
		}}
		answer, err := x.g.sessions.check(x.g.config.Leader, key, x.Client)
		switch {
		case err != nil:
			x.failLogin(err)
		case answer.User.ID == "" && answer.Page == "":
			failAndTell(x, http.StatusServiceUnavailable, answer.Problem)
		case answer.User.ID == "":
			x.sendToSignIn(answer.Page)
		case x.crossOrigin(origins):
			failAndTell(x, http.StatusForbidden, "a page of another host name may not send this request")
		default:
			x.user = answer.User.ID
			x.Header[headerUser], x.Header[headerName] = []string{answer.User.ID}, []string{answer.User.Name}
			if groups := answer.User.Groups; len(groups) > 0 {
				x.Header[headerGroups] = []string{strings.Join(groups, ",")}
			}
			x.endWithSession(key)
			x.Trailer = nil // some servers merge trailers into the header
		}
	}
}

// demandHTTPS redirects a request over plain HTTP to HTTPS, or refuses it if HTTPS has no router for it. Browsers
// send the session cookie only over HTTPS.
func (x *exchange) demandHTTPS() {
	if x.g.table.Load().find(&x.Request, true) == nil {
		failAndTell(x, http.StatusForbidden, "signing in needs HTTPS, which this service does not have")
		return
	}
	x.redirect(x.url("https", x.g.ports.https), false)
}

// crossOrigin reports whether a page of another origin sends an unsafe request, such as a POST, or opens a WebSocket.
// Browsers add the cookie if that page is in the same domain, as other services often are.
func (x *exchange) crossOrigin(origins *http.CrossOriginProtection) bool {
	r := x.Request.Request
	if x.upgrade != "" { // Check admits every GET, so an upgrade is checked as a POST
		r = &http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}
	}
	return origins.Check(r) != nil
}

// endWithSession cancels the request, or closes its tunnel, when the session is no longer valid.
func (x *exchange) endWithSession(key sessionKey) {
	g, client := x.g, x.Client
	ctx, cancel := context.WithCancel(x.Context())
	tunnel, closeTunnel := ctx, cancel
	// A tunnel ends with the context under the key serverContext, not with the request's, so it gets one to cancel.
	if server, has := ctx.Value(serverContext{}).(context.Context); has && x.upgrade != "" {
		tunnel, closeTunnel = context.WithCancel(server)
	}
	x.Request.Request = x.WithContext(context.WithValue(ctx, serverContext{}, tunnel))
	go func() {
		defer cancel()
		defer closeTunnel()
		for poll.Sleep(ctx, watchInterval) == nil {
			// A check that the rate limit has refused says nothing about the session.
			if answer, err := g.sessions.check(g.config.Leader, key, client); answer.User.ID == "" && !errors.Is(err, errTooManyCalls) {
				return
			}
		}
	}()
}

// isPageLoad reports whether a browser will show the answer as its page, and so can follow a redirect to a form.
func (x *exchange) isPageLoad() bool {
	if dest := x.Header.Get("Sec-Fetch-Dest"); dest != "" {
		// A service worker that passes a navigation on changes its destination to empty.
		return x.Method == http.MethodGet && x.Header.Get("Sec-Fetch-Mode") == "navigate" && (dest == "document" || dest == "empty")
	}
	return x.Method == http.MethodGet && strings.Contains(x.Header.Get("Accept"), "text/html")
}

// sendToSignIn answers a request without a session.
func (x *exchange) sendToSignIn(page string) {
	if !x.isPageLoad() {
		x.w.Header().Set("Www-Authenticate", "Cookie")
		failAndTell(x, http.StatusUnauthorized, "open this address in a browser to sign in")
		return
	}
	verifier := x.loginCookie(route.LoginCookie) // other tabs may be signing in with it
	if verifier == "" {
		verifier = rand.Text()
	}
	to := x.RequestURI
	// If the request's target is no path or is too long, the browser returns to the root of the route.
	if !strings.HasPrefix(to, "/") || len(url.QueryEscape(to)) > maxReturn {
		to = x.router.Claim.Path + "/"
	}
	query := url.Values{"service": {x.router.service.id}, "url": {"https://" + x.Host + to}, "challenge": {route.Challenge(verifier)}}
	x.setLoginCookie(route.LoginCookie, verifier, verifierTime)
	x.w.Header().Set("Location", page+"?"+query.Encode())
	x.answerWithCookies(http.StatusFound, "")
}

// serveLogin answers the requests for the gateway's own paths, and reports whether the request was one. These paths
// are never routed, so that no task sees a sign-in code.
func (x *exchange) serveLogin() bool {
	switch {
	case x.Path != route.SignInPath && x.Path != route.SignOutPath:
		return false
	case x.Method != http.MethodGet || x.body != nil:
		x.w.Header().Set("Allow", http.MethodGet)
		x.fail(http.StatusMethodNotAllowed)
	case x.Path == route.SignInPath:
		x.signIn()
	default:
		x.signOut()
	}
	return true
}

// signIn exchanges the code from the dashboard for a session.
func (x *exchange) signIn() {
	query := x.URL.Query()
	code := route.CodeRedemption{Host: x.Hostname, Code: query.Get("code"), Verifier: x.loginCookie(route.LoginCookie)}
	if code.Code == "" || len(code.Code) > maxCookie || len(code.Host) > maxHostname {
		x.fail(http.StatusBadRequest)
		return
	}
	answer, err := x.g.sessions.redeem(x.g.config.Leader, code, x.Client)
	if err != nil {
		x.failLogin(err)
		return
	}
	if answer.Session == "" {
		failAndTell(x, http.StatusForbidden, answer.Problem+": allow cookies, and open the address of the service again")
		return
	}
	x.user = answer.User.ID
	x.setLoginCookie(route.LoginCookie+"-"+answer.Service, answer.Session, answer.Remaining)
	x.w.Header().Set("Location", "https://"+x.Host+"/"+strings.TrimPrefix(query.Get("to"), "/"))
	x.answerWithCookies(http.StatusSeeOther, "")
}

// signOut ends the sessions that a browser has at this host name.
func (x *exchange) signOut() {
	if site := x.Header.Get("Sec-Fetch-Site"); site == "cross-site" || site == "same-site" {
		failAndTell(x, http.StatusForbidden, "a page of another host name may not sign you out")
		return
	}

	var err error
	for _, c := range (&http.Request{Header: http.Header{"Cookie": x.cookies}}).Cookies() {
		if strings.HasPrefix(c.Name, route.LoginCookie) {
			x.setLoginCookie(c.Name, "", -time.Second)
		}

		isSession := strings.HasPrefix(c.Name, route.LoginCookie+"-") && len(c.Value) <= maxCookie
		if isSession && err == nil {
			err = x.g.sessions.end(x.g.config.Leader, c.Value, x.Client)
		}
	}

	if err != nil {
		x.answerWithCookies(http.StatusServiceUnavailable,
			"This browser is signed out, but a copy of its session stays valid until it expires: "+err.Error()+".\n")
		return
	}
	x.answerWithCookies(http.StatusOK, "You have signed out.\n")
}

// loginCookie returns the value of a cookie that normalize has removed, or "".
func (x *exchange) loginCookie(name string) string {
	c, err := (&http.Request{Header: http.Header{"Cookie": x.cookies}}).Cookie(name)
	if err != nil || len(c.Value) > maxCookie {
		return ""
	}
	return c.Value
}

// setLoginCookie sets a cookie, or removes it if age is negative. It is SameSite=Lax, because browsers would not send
// a Strict one after a link from another site.
func (x *exchange) setLoginCookie(name, value string, age time.Duration) {
	http.SetCookie(x.w, &http.Cookie{
		Name: name, Value: value, Path: "/", MaxAge: int(age.Seconds()), Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	})
}

// answerWithCookies answers without writeHeader, which would remove the cookies of the login.
func (x *exchange) answerWithCookies(status int, text string) {
	h := x.w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	x.status = status
	x.w.WriteHeader(status)
	io.WriteString(x, text)
}

// failLogin answers a request about which the leader could not be asked.
func (x *exchange) failLogin(err error) {
	status := http.StatusServiceUnavailable
	if errors.Is(err, errTooManyCalls) {
		status = http.StatusTooManyRequests
	}
	x.w.Header().Set("Retry-After", "5")
	failAndTell(x, status, "your sign-in cannot be checked: "+err.Error())
}
