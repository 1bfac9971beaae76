package grants

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestOnlyNewSecretsEndTheSessionsOfAnUpdatedGrant(t *testing.T) {
	g, ctx := withPort(t), t.Context()
	a, stored := g.apis["m2"], func() *cluster.Grant { return store.Grants.Named(g.store.View(), "shop") }
	_, err := a.CreateGrant(ctx, withHostNames())
	must(t, err)
	for name, write := range map[string]func() error{
		"a rotation":         func() error { _, err := a.RotateGrant(ctx, "shop"); return err },
		"a removed password": func() error { return a.SetPassword(ctx, "shop", "") },
		"a new password": func() error {
			changed := *stored()
			changed.PasswordHash = []byte("new")
			return a.calls.Propose(ctx, store.Grants.Update(&changed))
		},
	} {
		version := stored().SessionVersion()
		for _, role := range []cluster.Role{cluster.RoleRead, cluster.RoleLogs} {
			rights, err := a.UpdateGrant(ctx, "shop", skepapi.RightsChange{Role: role})
			if err != nil || rights.Role != role || stored().Role != role || stored().SessionVersion() != version {
				t.Fatalf("after an update: %+v, %v", stored(), err)
			}
		}
		if must(t, write()); stored().SessionVersion() == version {
			t.Errorf("sessions outlive %s", name)
		}
	}
}

func TestTheEndOfAGrantChangesUntilItHasExpired(t *testing.T) {
	g, ctx := withPort(t), t.Context()
	a, stored := g.apis["m2"], func() *cluster.Grant { return store.Grants.Named(g.store.View(), "shop") }
	_, err := a.CreateGrant(ctx, withHostNames())
	must(t, err)
	version, past := stored().SessionVersion(), time.Now().Add(-time.Hour)
	for _, end := range []time.Time{time.Now().Add(time.Hour), {}} {
		_, err := a.UpdateGrant(ctx, "shop", skepapi.RightsChange{Expires: &end})
		if err != nil || !stored().Expires.Equal(end) || stored().SessionVersion() != version {
			t.Errorf("for the end %v the grant is %+v: %v", end, stored(), err)
		}
	}
	if _, err := a.UpdateGrant(ctx, "shop", skepapi.RightsChange{Expires: &past}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("an end in the past: %v", err)
	}
	expired := *stored()
	expired.Expires = past
	must(t, a.calls.Propose(ctx, store.Grants.Update(&expired)))
	if _, err := a.UpdateGrant(ctx, "shop", skepapi.RightsChange{Expires: &time.Time{}}); !errdefs.IsConflict(err) {
		t.Errorf("an expired grant: %v", err)
	}
}
