package migrations

import (
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// confineGrants stores in the grants of earlier releases whether they are confined, in place of the list of their
// previews. A manager of 1.3 needs that list, and would drop the new field. A grant that is not confined loses the
// previews that have ended.
func confineGrants(v store.View) (todo reconcile.Todo) {
	seals := v.Seals()
	for _, old := range store.Grants.List(v) {
		rights := seals.Mark(old.ClientRights)
		if rights.Confined == old.Confined && len(old.Previews) == 0 {
			continue
		}

		if !rights.Confined {
			rights.Stacks = seals.StacksOf(rights)
		}
		rights.Previews = nil

		g := *old
		g.SetRights(rights)
		todo.Add(store.Grants.Update(&g))
	}

	return todo
}
