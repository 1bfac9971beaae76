package remote

import (
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// member returns the session of a user of the OpenID provider.
func (s *site) member(groups ...string) *httptest.ResponseRecorder {
	w, v := httptest.NewRecorder(), s.api.Store.View()
	startSession(w, v, &client{User: "user", Grants: grantsOf(v, groups, time.Now())}, time.Now())
	return w
}

func TestHostNamesOfGroupsAddUp(t *testing.T) {
	s := newSite(t)
	s.must(s.api.SetOIDC(t.Context(), &cluster.OIDC{Issuer: "https://id.example", ClientID: "skep", GroupsClaim: "groups"}))
	for group, names := range map[string][]string{"shop": {"*.shop.example"}, "bank": {"bank.example"}, "lab": nil} {
		rights := cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{group}, HostNames: names}
		_, err := s.api.CreateGrant(t.Context(), cluster.Grant{Name: group, Group: group, ClientRights: rights})
		s.must(err)
	}
	for _, c := range []struct{ groups, want []string }{
		{[]string{"shop"}, []string{"*.shop.example"}},
		{[]string{"shop", "bank"}, []string{"*.shop.example", "bank.example"}},
		{[]string{"shop", "lab", "bank"}, nil},
	} {
		id, err := s.Authenticate(from("192.0.2.1", s.member(c.groups...)))
		if err != nil || !slices.Equal(id.HostNames, c.want) {
			t.Errorf("%q: %+v, %v; want the host names %q", c.groups, id, err, c.want)
		}
	}
}

func TestASessionHasTheCurrentRightsOfItsGroups(t *testing.T) {
	s := newSite(t)
	s.must(s.api.SetOIDC(t.Context(), &cluster.OIDC{Issuer: "https://id.example", ClientID: "skep", GroupsClaim: "groups"}))
	s.grant("shop", "shop", cluster.RoleOperate, "shop")
	s.grant("bank", "bank", cluster.RoleOperate, "bank")
	session := s.member("shop", "bank")
	for _, c := range []struct {
		grant      string
		role, want cluster.Role
		stacks     []string
	}{
		{"bank", cluster.RoleRead, cluster.RoleOperate, []string{"shop"}},
		{"bank", cluster.RoleAdmin, cluster.RoleAdmin, []string{"bank"}},
		{"shop", cluster.RoleAdmin, cluster.RoleAdmin, []string{"bank", "shop"}},
	} {
		_, err := s.api.UpdateGrant(t.Context(), c.grant, skepapi.RightsChange{Role: c.role})
		s.must(err)
		id, err := s.Authenticate(from("192.0.2.1", session))
		if err != nil || id.Role != c.want || !slices.Equal(id.Stacks, c.stacks) {
			t.Errorf("after %s got the role %s: %+v, %v", c.grant, c.role, id, err)
		}
	}
}
