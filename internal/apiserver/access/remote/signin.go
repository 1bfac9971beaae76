package remote

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errhttp"

	"github.com/skep-dev/skep/internal/apiserver/access/openid"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

var (
	errWrongToken = errdefs.ErrUnauthenticated.WithMessage("this token is not valid, or no longer")
	errNoProvider = errs.NotFoundf("this swarm has no OpenID provider")
)

// signIn starts the session of the client that find returns. errEnded is the error for a client whose access has ended.
func (s *Server) signIn(w http.ResponseWriter, r *http.Request, errEnded error, find func(store.View, *skepapi.Audited) (*client, error)) error {
	return s.audited(r, func(v store.View, record *skepapi.Audited) error {
		c, err := find(v, record)
		if err != nil {
			return err
		}
		if !startSession(w, v, c, time.Now()) {
			return errEnded
		}
		record.Client = c.identity(v).Name
		return nil
	})
}

// audited runs an attempt to sign in, and records it in the audit log. attempt may add to the record.
func (s *Server) audited(r *http.Request, attempt func(store.View, *skepapi.Audited) error) error {
	st, err := s.State()
	if err != nil {
		return err
	}
	record := skepapi.Audited{From: r.RemoteAddr, Method: r.Method, Path: r.URL.Path, Status: http.StatusSeeOther}
	switch err = attempt(st.View(), &record); {
	case err == nil:
	case errdefs.IsUnauthorized(err), errdefs.IsPermissionDenied(err):
		record.Status, record.Error = errhttp.ToHTTP(err), fmt.Sprintf("%.300s", err)
	default:
		return err // no credentials were checked
	}
	record.Time = time.Now().UTC()
	s.Audit(record)
	return err
}

// SignInByToken starts the session of a browser.
func (s *Server) SignInByToken(w http.ResponseWriter, r *http.Request, token string) error {
	return s.signIn(w, r, errWrongToken, func(v store.View, _ *skepapi.Audited) (*client, error) {
		if g := byToken(v, token); g != nil {
			return &client{Grants: []string{g.ID}}, nil
		}
		return nil, errWrongToken
	})
}

// SignInByPassword starts the session of a browser. If the password has a second factor, it returns a
// *skepapi.CodeRequired instead.
func (s *Server) SignInByPassword(w http.ResponseWriter, r *http.Request, name, password string) error {
	return s.signInUser(w, r, s.byPassword(w, r, name, password))
}

// SignInByCode starts the session of a browser that SignInByPassword has asked for a code.
func (s *Server) SignInByCode(w http.ResponseWriter, r *http.Request, proof, code string) error {
	return s.signInUser(w, r, s.byCode(w, r, proof, code))
}

func (s *Server) signInUser(w http.ResponseWriter, r *http.Request, check userCheck) error {
	return s.signIn(w, r, errWrongPassword, func(v store.View, record *skepapi.Audited) (*client, error) {
		g, err := check(v, record)
		if err != nil {
			return nil, err
		}
		if g.Role == cluster.RoleNone {
			return nil, errs.Deniedf("%s has no role in this swarm: open the address of a service to sign in there", g.Name)
		}
		return &client{Grants: []string{g.ID}}, nil
	})
}

func providerOf(v store.View) *cluster.OIDC {
	if c := v.Cluster(); c != nil {
		return c.OIDC
	}
	return nil
}

// Provider returns the host name of the OpenID provider, or "" if the swarm has none.
func (s *Server) Provider() string {
	st, err := s.State()
	if err != nil {
		return ""
	}
	if p := providerOf(st.View()); p != nil {
		if u, err := url.Parse(p.Issuer); err == nil {
			return u.Hostname()
		}
	}
	return ""
}

// attemptCookie has the openid.Attempt of a browser while it is at the provider.
const (
	attemptCookie = "__Host-skep-sign-in"
	attemptTime   = 15 * time.Minute
)

// withProvider calls f with the swarm's OpenID provider.
func (s *Server) withProvider(r *http.Request, v store.View, f func(*openid.Provider) error) error {
	settings := providerOf(v)
	if settings == nil {
		return errNoProvider
	}
	end, err := s.attempts.begin(r, budget{work: providerCall})
	if err != nil {
		return err
	}
	p, err := s.providers.Get(r.Context(), settings)
	if err == nil {
		err = f(p)
	}
	end(!errdefs.IsPermissionDenied(err)) // only a refused sign-in counts as a failure of the source address
	return err
}

// ProviderURL returns the page of the OpenID provider at which a browser signs in. The provider then sends it to
// redirect, whose handler calls SignInByProvider, or ServiceByProvider if service is not nil.
func (s *Server) ProviderURL(w http.ResponseWriter, r *http.Request, redirect string, service url.Values) (page string, err error) {
	st, err := s.State()
	if err != nil {
		return "", err
	}
	if service != nil {
		if _, err := parseDestination(st.View(), service); err != nil {
			return "", err
		}
	}
	err = s.withProvider(r, st.View(), func(p *openid.Provider) error {
		a := openid.NewAttempt()
		setCookie(w, attemptCookie, strings.TrimSuffix(a.State+"."+a.Nonce+"."+a.Verifier+"."+service.Encode(), "."), attemptTime)
		page = p.URL(a, redirect)
		return nil
	})
	return page, err
}

// readAttempt returns what ProviderURL has stored in a browser.
func readAttempt(r *http.Request) (a openid.Attempt, service url.Values) {
	cookie, err := r.Cookie(attemptCookie)
	if err != nil {
		return a, nil
	}
	parts := strings.SplitN(cookie.Value, ".", 4)
	if len(parts) == 4 {
		service, _ = url.ParseQuery(parts[3]) // ServiceHost checks it
	}
	if len(parts) >= 3 {
		a = openid.Attempt{State: parts[0], Nonce: parts[1], Verifier: parts[2]}
	}
	return a, service
}

// ProviderService returns the service that ProviderURL was called with, or nil.
func (s *Server) ProviderService(r *http.Request) url.Values {
	_, service := readAttempt(r)
	return service
}

// providerUser returns the user of a browser that returns from the OpenID provider.
func (s *Server) providerUser(w http.ResponseWriter, r *http.Request, v store.View, record *skepapi.Audited, redirect string) (u openid.User, err error) {
	a, _ := readAttempt(r)
	setCookie(w, attemptCookie, "", -time.Second)
	err = s.withProvider(r, v, func(p *openid.Provider) (err error) {
		u, err = p.User(r.Context(), a, redirect, r.URL.Query())
		return err
	})
	record.Object = fmt.Sprintf("%.255s", u.Subject) // not the name, which users can often change
	u.Name = fmt.Sprintf("%.100s", strings.Join(strings.FieldsFunc(u.Name, isBlank), " "))
	return u, err
}

func isBlank(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }

// SignInByProvider starts the session of a browser that returns from the OpenID provider.
func (s *Server) SignInByProvider(w http.ResponseWriter, r *http.Request, redirect string) error {
	return s.signIn(w, r, errs.Deniedf("the access of your group has ended"), func(v store.View, record *skepapi.Audited) (*client, error) {
		u, err := s.providerUser(w, r, v, record, redirect)
		if err != nil {
			return nil, err
		}
		c := &client{User: u.Name, Grants: grantsOf(v, u.Groups, time.Now())}
		if len(c.Grants) == 0 {
			return nil, errs.Deniedf("%s is in no group that has access to this swarm (groups: %.1000s)", c.User, cmp.Or(strings.Join(u.Groups, ", "), "none"))
		}
		return c, nil
	})
}

// maxGroups limits the grants of a session, because a cookie has at most 4 KB.
const maxGroups = 64

// grantsOf returns the ids of the grants with the highest role that these groups have.
func grantsOf(v store.View, groups []string, now time.Time) (ids []string) {
	var all []*cluster.Grant
	for _, g := range store.Grants.List(v) {
		if g.Group != "" && slices.Contains(groups, g.Group) && !g.Expired(now) {
			all = append(all, g)
		}
	}
	for _, g := range withHighestRole(all) {
		ids = append(ids, g.ID)
	}
	slices.Sort(ids)
	return ids[:min(len(ids), maxGroups)]
}
