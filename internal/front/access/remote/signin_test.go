package remote

import (
	"encoding/base64"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/store"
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
	api     *control.API
	records []cluster.Audited
}

func newSite(t *testing.T) *site {
	s := &site{t: t, api: newManager(t)}
	s.Server = &Server{
		State: func() (*store.Store, error) { return s.api.Store, nil },
		Audit: func(a cluster.Audited) { s.records = append(s.records, a) },
	}
	s.must(s.api.SetRemote(t.Context(), control.RemoteChange{API: &cluster.RemoteAPI{Port: 2376}}))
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
			t.Error("a session is accepted after its end")
		}
	})
}

func TestFailuresSlowDownTheirSourceOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a attempts
		try := func(addr string, ok bool) error {
			end, err := a.begin(from(addr), passwordCheck)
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
		t.Errorf("after the removal of a grant: its session %v, another one %v", s.accepts(shop), s.accepts(staff))
	}
	s.must(s.api.SetOIDC(t.Context(), &cluster.OIDC{Issuer: "https://other.example", ClientID: "skep", GroupsClaim: "groups"}))
	if s.accepts(staff) {
		t.Error("a session of the earlier provider is accepted")
	}
}

// The owner of tokens knows their hashes, and therefore the keys of their sessions.
func TestTokensCannotSignOtherSessions(t *testing.T) {
	s := newSite(t)
	s.must(s.api.SetOIDC(t.Context(), &cluster.OIDC{Issuer: "https://id.example", ClientID: "skep", GroupsClaim: "groups"}))
	all, shop := s.grant("all", "", cluster.RoleRead), s.grant("shop", "", cluster.RoleOperate, "shop")
	v, now := s.api.Store.View(), time.Now()
	for what, c := range map[string]client{
		"the role of one grant with the scope of another": {Grants: []string{all.ID, shop.ID}},
		"the name of a user":                              {Grants: []string{shop.ID}, User: "user"},
		"no grant":                                        {},
	} {
		if c.currentKey(v, now) != nil {
			t.Errorf("%s has a key", what)
		}
	}
	raw, err := json.Marshal(client{Grants: []string{shop.ID}})
	s.must(err)
	text, w := base64.RawURLEncoding.EncodeToString(raw), httptest.NewRecorder()
	setCookie(w, sessionCookie, text+"."+sign((&client{Grants: []string{all.ID}}).currentKey(v, now), text), time.Hour)
	if s.accepts(w) {
		t.Error("a session is accepted with the signature of another grant")
	}
}
