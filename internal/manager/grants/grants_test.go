package grants

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestGrants(t *testing.T) {
	s := newSwarm(t)
	a, ctx := s.apis["m2"], t.Context()
	operator := cluster.Grant{Name: "ci", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}}
	if _, err := a.CreateGrant(ctx, operator); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("while the port is closed: %v", err)
	}
	if err := a.SetRemote(ctx, RemoteChange{API: &cluster.RemoteAPI{Port: 2376, Names: []string{"swarm.example"}}}); err != nil {
		t.Fatal(err)
	}
	first, err := a.CreateGrant(ctx, operator)
	if err != nil {
		t.Fatal(err)
	}
	if first.Hosts[0] != "swarm.example:2376" || first.Hosts[1] != "10.99.0.11:2376" || len(first.CA) == 0 {
		t.Errorf("%q with the CA %q", first.Hosts, first.CA)
	}
	if _, err := a.CreateGrant(ctx, operator); !errdefs.IsAlreadyExists(err) {
		t.Errorf("the same name again: %v", err)
	}
	var snapshot bytes.Buffer
	if err := s.store.Snapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	if secret := first.Token[strings.LastIndexByte(first.Token, '_')+1:]; bytes.Contains(snapshot.Bytes(), []byte(secret)) {
		t.Error("the snapshot contains the token in plain text")
	}
	id := IDOfToken(first.Token)
	was := *store.Grants.Get(s.store.View(), id)
	second, err := a.RotateGrant(ctx, "ci")
	if err != nil {
		t.Fatal(err)
	}
	now := store.Grants.Get(s.store.View(), id)
	if bytes.Equal(was.TokenHash, now.TokenHash) || !bytes.Equal(now.TokenHash, HashSecret([]byte(second.Token))) || now.Stacks[0] != "shop" {
		t.Errorf("after a rotation: %+v", now)
	}
	if err := a.RemoveGrant(ctx, "ci"); err != nil {
		t.Fatal(err)
	}
	if _, err := a.RotateGrant(ctx, "ci"); !errdefs.IsNotFound(err) {
		t.Errorf("after its removal: %v", err)
	}
	for _, bad := range []cluster.Grant{
		{Name: "a b", ClientRights: operator.ClientRights},
		{Name: "x", ClientRights: cluster.ClientRights{Role: "root"}},
		{Name: "x", ClientRights: cluster.ClientRights{Role: cluster.RoleRead, Labels: []string{"a"}}},
		{Name: "x", ClientRights: cluster.ClientRights{Role: cluster.RoleRead, HostPaths: []string{"/srv/../etc"}}},
		{Name: "x", ClientRights: operator.ClientRights, Expires: time.Unix(1, 0)},
	} {
		if _, err := a.CreateGrant(ctx, bad); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}

func TestSecretsOfSignInAreNotShown(t *testing.T) {
	s := newSwarm(t)
	a, ctx := s.apis["m2"], t.Context()
	provider := &cluster.OIDC{Issuer: "https://id.example", ClientID: "skep", ClientSecret: "hush", GroupsClaim: "groups"}
	if err := a.SetOIDC(ctx, provider); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("a provider while the port is closed: %v", err)
	}
	if err := errors.Join(a.SetRemote(ctx, RemoteChange{API: &cluster.RemoteAPI{Port: 2376}}), a.SetOIDC(ctx, provider)); err != nil {
		t.Fatal(err)
	}
	if err := a.SetOIDC(ctx, &cluster.OIDC{Issuer: "http://id.example", ClientID: "skep", GroupsClaim: "groups"}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("a provider without TLS: %v", err)
	}
	if err := a.UpdateOIDC(ctx, cluster.OIDC{Issuer: "https://other.example", ClientID: "skep", GroupsClaim: "groups"}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("another issuer with the stored secret: %v", err)
	}
	if err := a.UpdateOIDC(ctx, cluster.OIDC{Issuer: provider.Issuer, ClientID: "skep", GroupsClaim: "roles"}); err != nil {
		t.Error(err)
	}
	if r, err := a.Remote(ctx); err != nil || r.OIDC.GroupsClaim != "roles" || r.OIDC.ClientSecret != "" || s.store.View().Cluster().OIDC.ClientSecret != "hush" {
		t.Errorf("%+v, %v", r.OIDC, err)
	}
	read := cluster.ClientRights{Role: cluster.RoleRead}
	if c, err := a.CreateGrant(ctx, cluster.Grant{Name: "staff", Group: "staff", ClientRights: read}); err != nil || c.Token != "" || c.Key != nil {
		t.Errorf("the grant of a group: %+v, %v", c, err)
	}
	hook := cluster.ClientRights{Role: cluster.RoleWebhook}
	if _, err := a.CreateGrant(ctx, cluster.Grant{Name: "hook", Group: "staff", ClientRights: hook}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("a group is created as a webhook: %v", err)
	}
	if _, err := a.UpdateGrant(ctx, "staff", skepapi.RightsChange{Role: hook.Role}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("a group becomes a webhook: %v", err)
	}
	if _, err := a.CreateGrant(ctx, cluster.Grant{Name: "user", ClientRights: read}); err != nil {
		t.Fatal(err)
	}
	for _, bad := range [][2]string{{"user", "too short"}, {"user", strings.Repeat("x", 73)}, {"staff", "a long password"}} {
		if err := a.SetPassword(ctx, bad[0], bad[1]); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%q: %v", bad, err)
		}
	}
	for _, password := range []string{"a long password", ""} {
		err := a.SetPassword(ctx, "user", password)
		if all, _ := a.Grants(ctx); err != nil || all[1].HasPassword != (password != "") || all[1].PasswordHash != nil {
			t.Errorf("with the password %q: %+v, %v", password, all, err)
		}
	}
}
