package store

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// RightsOf returns the rights of a grant. They are confined as soon as its stacks are sealed, also before the write of
// ConfineGrants.
func RightsOf(v View, g *cluster.Grant) cluster.ClientRights { return v.Seals().Mark(g.ClientRights) }

// ConfineGrants returns the writes that confine the grants whose stacks all have one of the seals.
func ConfineGrants(v View, seals cluster.Seals) (changes []Change) {
	for _, old := range Grants.List(v) {
		if rights := seals.Mark(old.ClientRights); rights.Confined != old.Confined {
			g := *old
			g.SetRights(rights)
			changes = append(changes, Grants.Update(&g))
		}
	}

	return changes
}

// ConfinedTo returns the grants that have a stack only while it is sealed.
func ConfinedTo(v View, stack string) []*cluster.Grant {
	seals := v.Seals()

	return slices.DeleteFunc(slices.Clone(Grants.List(v)), func(g *cluster.Grant) bool {
		return !slices.Contains(g.Stacks, stack) || !seals.Mark(g.ClientRights).Confined
	})
}
