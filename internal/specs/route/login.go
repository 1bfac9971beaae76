package route

import (
	"crypto/sha256"
	"encoding/base64"
	"time"
)

// Login admits only users who have signed in. docs/internals/design/access.md describes the steps.
type Login struct {
	// Admitted are the entries of the label skep.http.login. Only the leader decides by them.
	Admitted []string
}

// parseLogin converts the label skep.http.login. It returns nil if the service has none.
func (p *parser) parseLogin() Middleware {
	if len(p.options.HTTPLogin) == 0 {
		return nil
	}
	return &Login{Admitted: p.options.HTTPLogin}
}

// Login returns the login of the service, or nil if it has none.
func (s *Service) Login() *Login {
	for _, m := range s.Limits {
		if login, is := m.(*Login); is {
			return login
		}
	}
	return nil
}

// Paths that the gateway answers itself, at every host name.
const (
	SignInPath  = "/.skep/sign-in" // the dashboard sends a browser there, with the parameters code and to
	SignOutPath = "/.skep/sign-out"
)

// LoginPage is the page of the dashboard at which users sign in to a service. Its parameters are the service's id,
// the url to return to, and the challenge, which is the Challenge of the browser's verifier.
const LoginPage = "/ui/sign-in/service"

// Challenge returns the hash by which a code is bound to the cookie of one browser, as in RFC 7636.
func Challenge(verifier string) string {
	sum := sha256.Sum256([]byte(verifier))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// The calls of a gateway to the leader. All have a LoginAnswer.
const (
	CallCheckSession = "login.check"  // with a SessionCheck
	CallRedeemCode   = "login.redeem" // with a CodeRedemption
	CallEndSession   = "login.end"    // with a SessionEnd
)

// SessionCheck asks for the user of a session, which may be empty or not valid.
type SessionCheck struct{ Service, Host, Session string }

// CodeRedemption exchanges a code for a session.
type CodeRedemption struct{ Host, Code, Verifier string }

// SessionEnd signs a session out.
type SessionEnd struct{ Session string }

// LoginAnswer has a User, or else a Page or a Problem.
type LoginAnswer struct {
	User User `json:",omitzero"`
	// Page is the URL of LoginPage.
	Page string `json:",omitempty"`
	// Problem says why the user cannot sign in. Anonymous clients may see it.
	Problem string `json:",omitempty"`
	// Service and Session are the result of a CodeRedemption.
	Service, Session string `json:",omitempty"`
	// Remaining is the time after which the session ends.
	Remaining time.Duration `json:",omitempty"`
}

// User is what a task learns about the user of a request.
type User struct {
	// ID is the name of a grant, an address that the OpenID provider has verified, or "oidc:" and its subject. It is
	// empty if there is no user.
	ID string
	// Name is for display. Users of a provider can often choose it.
	Name string
	// Groups are those of the user that the service's label names.
	Groups []string `json:",omitempty"`
}
