package migrations

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestOldGrantsStoreThatTheyAreConfined(t *testing.T) {
	const ended = "shop-gone-abcdef"
	cases := map[string]struct {
		before, after string
		confined      bool
	}{
		"sealed":             {"shop", "shop", true},
		"open":               {"blog", "blog", false},
		"both":               {"shop blog", "shop blog", false},
		"an ended preview":   {ended, ended, true},
		"sealed and preview": {"shop " + ended, "shop " + ended, true},
		"open and preview":   {"blog " + ended, "blog", false},
		"the whole swarm":    {"", "", false},
	}
	objects := []store.Change{store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}})}
	for name, c := range cases {
		rights := cluster.ClientRights{Role: cluster.RoleRead, Stacks: strings.Fields(c.before)}
		if strings.Contains(c.before, ended) {
			rights.Previews = map[string]bool{ended: true}
		}
		objects = append(objects, store.Grants.Create(&cluster.Grant{ID: name, Name: name, ClientRights: rights}))
	}

	v := convertedStacks(t, func(v store.View) ([]store.Change, error) { return slices.Concat(confineGrants(v)...), nil }, objects...)
	for name, c := range cases {
		g := store.Grants.Get(v, name)
		if g.Confined != c.confined || strings.Join(g.Stacks, " ") != c.after || g.Previews != nil || g.SessionVersion() != 1 {
			t.Errorf("%s: %+v", name, g)
		}
	}
}
