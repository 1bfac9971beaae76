package grants

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func withHostNames(names ...string) cluster.Grant {
	return cluster.Grant{Name: "shop", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, HostNames: names}}
}

// withOlderLeader makes the leader refuse the calls that 1.0.0 does not have.
func (g *group) withOlderLeader(t *testing.T) {
	g.forward = func(name string, body []byte) ([]byte, error) {
		if !slices.Contains([]string{"swarm.index", "grants", "remote", "grant.put"}, name) {
			return nil, errs.NotImplementedf("unknown call %q", name)
		}
		return g.apis["m1"].calls.Handle(t.Context(), name, body)
	}
}

func TestHostNamesAreValidated(t *testing.T) {
	a := withPort(t).apis["m2"]
	admin := withHostNames("shop.example.com")
	admin.Role = cluster.RoleAdmin
	bad := []cluster.Grant{admin, withHostNames(slices.Repeat([]string{"a"}, 101)...)}
	for _, name := range []string{
		"", "*", "*.", "Shop.example.com", "a.*.example.com", "*shop.example.com", "*.*.com", "example.com.", "a..b", "-a.com",
		"example.com/path", "example.com:80", "bücher.example", strings.Repeat("a", 64), strings.Repeat("a.", 127) + "a",
	} {
		bad = append(bad, withHostNames(name))
	}
	for _, g := range bad {
		if _, err := a.CreateGrant(t.Context(), g); !errdefs.IsInvalidArgument(err) {
			t.Fatalf("%s with %.3q: %v", g.Role, g.HostNames, err)
		}
	}
	_, err := a.CreateGrant(t.Context(), withHostNames("shop", "*.example.com", "xn--bcher-kva.example"))
	must(t, err)
}

func TestOlderManagersDoNotDropHostNames(t *testing.T) {
	g, ctx := withPort(t), t.Context()
	g.withOlderLeader(t)
	_, err := g.apis["m2"].CreateGrant(ctx, withHostNames("shop.example.com"))
	if !errdefs.IsNotImplemented(err) || !strings.Contains(err.Error(), "--host-name") {
		t.Fatalf("with an older leader: %v", err)
	}
	plain := withHostNames()
	plain.Name = "plain"
	_, err = g.apis["m2"].CreateGrant(ctx, plain)
	must(t, err)

	_, err = g.apis["m1"].CreateGrant(ctx, withHostNames("shop.example.com"))
	must(t, err)
	rotated := *store.Grants.Named(g.store.View(), "shop")
	rotated.HostNames = nil // as an older follower sends it
	_, err = g.apis["m1"].put(ctx, rotated)
	must(t, err)
	if names := store.Grants.Named(g.store.View(), "shop").HostNames; len(names) != 1 {
		t.Errorf("after a rotation through an older follower: %q", names)
	}
}
