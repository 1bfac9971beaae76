package remote

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// from returns a request from an address, with the cookies of earlier answers.
func from(addr string, earlier ...*httptest.ResponseRecorder) *http.Request {
	r := httptest.NewRequest("POST", "/ui/sign-in", nil)
	r.RemoteAddr = net.JoinHostPort(addr, "40000")
	for _, w := range earlier {
		for _, c := range w.Result().Cookies() {
			r.AddCookie(c)
		}
	}
	return r
}

// site is a manager with a Server whose port is not open.
type site struct {
	*Server
	t       *testing.T
	api     manager
	records []skepapi.Audited
}

func newSite(t *testing.T) *site { return newSiteOf(t, newManager(t)) }

func newSiteOf(t *testing.T, m manager) *site {
	s := &site{t: t, api: m}
	s.Server = &Server{
		State:    func() (*store.Store, error) { return s.api.Store, nil },
		Accounts: func() (*grants.API, error) { return s.api.API, nil },
		Audit:    func(a skepapi.Audited) { s.records = append(s.records, a) },
	}
	s.must(s.api.SetRemote(t.Context(), grants.RemoteChange{API: &cluster.RemoteAPI{Port: 2376}}))
	return s
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) grant(name, group string, role cluster.Role, stacks ...string) *cluster.Grant {
	s.t.Helper()
	_, err := s.api.CreateGrant(s.t.Context(), cluster.Grant{Name: name, Group: group, ClientRights: cluster.ClientRights{Role: role, Stacks: stacks}})
	s.must(err)
	return store.Grants.Named(s.api.Store.View(), name)
}

func (s *site) accepts(session *httptest.ResponseRecorder) bool {
	_, err := s.Authenticate(from("192.0.2.1", session))
	return err == nil
}

func TestASessionEndsWithItsPasswordOrItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.grant("oncall", "", cluster.RoleOperate)
		signIn := func(name, password string) (*httptest.ResponseRecorder, error) {
			w := httptest.NewRecorder()
			return w, s.SignInByPassword(w, from("192.0.2.1"), name, password)
		}
		if _, err := signIn("oncall", ""); !errdefs.IsUnauthorized(err) {
			t.Errorf("without a password: %v", err)
		}
		s.must(s.api.SetPassword(t.Context(), "oncall", "the first password"))
		first, err := signIn("oncall", "the first password")
		if err != nil || !s.accepts(first) {
			t.Fatalf("the right password: %v", err)
		}
		if len(s.records) != 2 || s.records[0].Status != 401 || s.records[1].Client != "oncall" || s.records[1].From != "192.0.2.1:40000" {
			t.Errorf("the audit log has %+v", s.records)
		}
		s.must(s.api.SetPassword(t.Context(), "oncall", "the second password"))
		if _, err := signIn("oncall", "the first password"); !errdefs.IsUnauthorized(err) || s.accepts(first) {
			t.Errorf("the old password: %v; its session is accepted: %v", err, s.accepts(first))
		}
		_, err = s.api.RotateGrant(t.Context(), "oncall")
		s.must(err)
		second, err := signIn("oncall", "the second password")
		if err != nil || !s.accepts(second) {
			t.Fatalf("the password after a rotation of the token: %v", err)
		}
		time.Sleep(sessionTime)
		if s.accepts(second) {
			t.Error("an expired session is accepted")
		}
	})
}

func TestFailuresSlowDownTheirSourceOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a attempts
		try := func(addr string, ok bool) error {
			end, err := a.begin(from(addr), budget{work: passwordCheck, account: "oncall"})
			if err == nil {
				end(ok)
			}
			return err
		}
		for i := range failureBurst {
			if try("2001:db8::1", true) != nil || try("2001:db8::1", false) != nil {
				t.Fatalf("attempt %d is refused", i+1)
			}
		}
		if err := try("2001:db8::2", true); !errdefs.IsResourceExhausted(err) {
			t.Errorf("from the same subnet: %v", err)
		}
		if err := try("2001:db8:1::1", true); err != nil {
			t.Errorf("from another subnet: %v", err)
		}
		time.Sleep(failureInterval)
		if err := try("2001:db8::1", true); err != nil {
			t.Errorf("after a pause: %v", err)
		}
	})
}

func TestGroupsGiveTheirHighestRole(t *testing.T) {
	s := newSite(t)
	provider := &cluster.OIDC{Issuer: "https://id.example", ClientID: "skep", GroupsClaim: "groups"}
	s.must(s.api.SetOIDC(t.Context(), provider))
	s.grant("all", "staff", cluster.RoleRead)
	s.grant("shop-logs", "staff", cluster.RoleRead, "shop")
	s.grant("shop-team", "shop", cluster.RoleOperate, "shop")
	s.grant("bank-team", "bank", cluster.RoleOperate, "bank")
	s.grant("root", "", cluster.RoleAdmin)
	signIn := func(groups ...string) *httptest.ResponseRecorder {
		w, v := httptest.NewRecorder(), s.api.Store.View()
		startSession(w, v, &client{User: "user", Grants: grantsOf(v, groups, time.Now())}, time.Now())
		return w
	}
	for _, c := range []struct {
		groups []string
		name   string
		role   cluster.Role
		stacks []string
	}{
		{[]string{"staff"}, "user (all, shop-logs)", cluster.RoleRead, nil},
		{[]string{"staff", "shop"}, "user (shop-team)", cluster.RoleOperate, []string{"shop"}},
		{[]string{"bank", "staff", "shop"}, "user (bank-team, shop-team)", cluster.RoleOperate, []string{"bank", "shop"}},
	} {
		id, err := s.Authenticate(from("192.0.2.1", signIn(c.groups...)))
		if err != nil || id.Name != c.name || id.Role != c.role || !slices.Equal(id.Stacks, c.stacks) {
			t.Errorf("%q: %+v, %v", c.groups, id, err)
		}
	}
	if s.accepts(signIn("", "root", "guests")) {
		t.Error("groups without a grant have access")
	}

	shop, staff := signIn("shop", "bank"), signIn("staff")
	s.must(s.api.RemoveGrant(t.Context(), "bank-team"))
	if s.accepts(shop) || !s.accepts(staff) {
		t.Errorf("after a grant is removed: its session accepted = %v, want false; another session = %v, want true", s.accepts(shop), s.accepts(staff))
	}
	s.must(s.api.SetOIDC(t.Context(), &cluster.OIDC{Issuer: "https://other.example", ClientID: "skep", GroupsClaim: "groups"}))
	if s.accepts(staff) {
		t.Error("a session of the earlier provider is accepted")
	}
}

func TestEndedSessionsStayEnded(t *testing.T) {
	s := newSite(t)
	provider := &cluster.OIDC{Issuer: "https://id.example", ClientID: "skep", GroupsClaim: "groups"}
	s.must(s.api.SetOIDC(t.Context(), provider))
	own, group := s.grant("oncall", "", cluster.RoleRead), s.grant("staff", "staff", cluster.RoleRead)
	start := func(c client) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		if !startSession(w, s.api.Store.View(), &c, time.Now()) || !s.accepts(w) {
			t.Fatalf("no session for %+v", c)
		}
		return w
	}
	session := start(client{Grants: []string{own.ID}})
	api := from("192.0.2.1", session)
	api.URL.Path = "/services"
	if _, err := s.Authenticate(api); err == nil {
		t.Error("a session is accepted outside of the dashboard")
	}
	s.must(errors.Join(s.api.SetPassword(t.Context(), "oncall", "a long password"), s.api.SetPassword(t.Context(), "oncall", "")))
	if s.accepts(session) {
		t.Error("an ended session is valid again after its password was set and removed")
	}
	session = start(client{Grants: []string{group.ID}, User: "user"})
	s.must(errors.Join(s.api.SetOIDC(t.Context(), nil), s.api.SetOIDC(t.Context(), provider)))
	if s.accepts(session) {
		t.Error("an ended session is valid again after its provider was removed and set")
	}
	session = start(client{Grants: []string{own.ID}})
	c := *s.api.Store.View().Cluster()
	c.RootCA.ManagerToken += "0"
	s.must(alone{s.api.Store}.Propose(t.Context(), store.PutCluster(&c)))
	if s.accepts(session) {
		t.Error("a session is accepted after the secrets of the managers were replaced")
	}
}

// The owner of a token can compute the key of its connections, which must not sign a session.
func TestATokenCannotSignASession(t *testing.T) {
	s := newSite(t)
	c := client{Grants: []string{s.grant("ci", "", cluster.RoleRead).ID}}
	key := c.currentKey(s.api.Store.View(), time.Now())
	for _, c.Until = range []time.Time{{}, time.Now().Add(time.Hour)} {
		raw, err := json.Marshal(c)
		s.must(err)
		text, w := base64.RawURLEncoding.EncodeToString(raw), httptest.NewRecorder()
		setCookie(w, sessionCookie, text+"."+sign(key, text), time.Hour)
		if s.accepts(w) {
			t.Errorf("a forged session that expires at %v is accepted", c.Until)
		}
	}
}
