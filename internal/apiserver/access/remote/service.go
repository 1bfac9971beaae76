package remote

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/grants/ticket"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// maxDestination bounds the parameters of route.LoginPage, which must fit into the attemptCookie.
const maxDestination = 3500

// destination is the page of a service for which a user signs in.
type destination struct {
	service, host, challenge string
	page                     *url.URL
}

// parseDestination checks the parameters of route.LoginPage. Anyone can write them, so the URL must lead to the gateway.
func parseDestination(v store.View, query url.Values) (destination, error) {
	page, err := url.Parse(query.Get("url"))
	if err != nil || page.Scheme != "https" || page.User != nil ||
		len(query.Get("challenge")) != len(route.Challenge("")) || len(query.Encode()) > maxDestination {
		return destination{}, errs.Invalidf("this link is not valid: open the address of the service again")
	}
	d := destination{query.Get("service"), strings.ToLower(strings.TrimSuffix(page.Hostname(), ".")), query.Get("challenge"), page}
	if _, err := ticket.LoginOf(v, d.service, d.host); err != nil {
		return d, err
	}
	g := v.Gateway()
	if g == nil {
		return d, errs.Unavailablef("this swarm has no gateway")
	}
	settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // checked when they were written
	if port := page.Port(); port != "" && port != "443" && port != strconv.Itoa(int(settings.HTTPSPort)) {
		return d, errs.Invalidf("users sign in only at port 443 or at the gateway's port for HTTPS, not at %.255s", page.Host)
	}
	return d, nil
}

// ServiceHost returns the host name in the parameters of route.LoginPage, or an error if users cannot sign in there.
func (s *Server) ServiceHost(service url.Values) (string, error) {
	st, err := s.State()
	if err != nil {
		return "", err
	}
	d, err := parseDestination(st.View(), service)
	if err != nil {
		return "", err
	}
	return d.host, nil
}

// signInToService returns the URL at which the gateway starts a session of the service. The URL has a signed ticket as
// its parameter code. find authenticates the user and puts it into the ticket.
func (s *Server) signInToService(r *http.Request, service url.Values, find func(store.View, *skepapi.Audited, *ticket.Ticket) error) (to string, err error) {
	err = s.audited(r, func(v store.View, record *skepapi.Audited) error {
		d, err := parseDestination(v, service)
		if err != nil {
			return err
		}
		t := ticket.Ticket{Service: d.service, Host: d.host, Challenge: d.challenge}
		if err := find(v, record, &t); err != nil {
			return err
		}
		record.Client, record.Object, t.Until = t.User.ID, d.host, time.Now().Add(ticket.CodeTime)
		if t.Grant == "" { // users of the provider must not each get a share of the audit log
			record.Client, record.Object = "OpenID user", t.User.ID+" at "+d.host
		}
		code, err := t.Sign(v, time.Now())
		query := url.Values{"code": {code}, "to": {d.page.RequestURI()}}
		to = (&url.URL{Scheme: "https", Host: d.page.Host, Path: route.SignInPath, RawQuery: query.Encode()}).String()
		return err
	})
	return to, err
}

// ServiceByPassword returns the URL at which the gateway starts the user's session of a service. If the password has a
// second factor, it returns a *skepapi.CodeRequired instead.
func (s *Server) ServiceByPassword(w http.ResponseWriter, r *http.Request, service url.Values, name, password string) (string, error) {
	return s.signInUserToService(r, service, s.byPassword(w, r, name, password))
}

// ServiceByCode is ServiceByPassword for a browser that was asked for a code.
func (s *Server) ServiceByCode(w http.ResponseWriter, r *http.Request, service url.Values, proof, code string) (string, error) {
	return s.signInUserToService(r, service, s.byCode(w, r, proof, code))
}

func (s *Server) signInUserToService(r *http.Request, service url.Values, check userCheck) (string, error) {
	return s.signInToService(r, service, func(v store.View, record *skepapi.Audited, t *ticket.Ticket) error {
		g, err := check(v, record)
		if err == nil {
			t.Grant, t.User = g.ID, route.User{ID: g.Name, Name: g.Name}
		}
		return err
	})
}

// ServiceByProvider is ServiceByPassword for a browser that returns from the OpenID provider.
func (s *Server) ServiceByProvider(w http.ResponseWriter, r *http.Request, service url.Values, redirect string) (string, error) {
	return s.signInToService(r, service, func(v store.View, record *skepapi.Audited, t *ticket.Ticket) error {
		u, err := s.providerUser(w, r, v, record, redirect)
		if err != nil {
			return err
		}
		// Names of grants have neither an at sign nor a colon, so no user of the provider gets the ID of another.
		id := "oidc:" + url.PathEscape(u.Subject)
		if strings.Contains(u.Email, "@") && !strings.Contains(u.Email, ":") && !strings.ContainsFunc(u.Email, isBlank) {
			id = u.Email
		}
		if u.Subject == "" || len(id) > maxUserID {
			return errs.Deniedf("the OpenID provider names the user with no subject, or with more than %d bytes", maxUserID)
		}
		t.User = route.User{ID: id, Name: u.Name, Groups: union(u.Groups, nil)}
		return nil
	})
}

const maxUserID = 800
