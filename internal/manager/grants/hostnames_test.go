package grants

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
)

func withHostNames(names ...string) cluster.Grant {
	return cluster.Grant{Name: "shop", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, HostNames: names}}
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
