package access

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// withSeals returns a copy of the identity whose Stacks has those that count now, and their previews. If that leaves
// neither stacks nor labels, the copy keeps its stacks but loses its role; see refuseUnsealed.
func (id Identity) withSeals(seals cluster.Seals, previews cluster.Previews) *Identity {
	id.ClientRights = seals.Mark(id.ClientRights)
	current := seals.StacksOf(id.ClientRights)
	if len(current)+len(id.Labels) == 0 { // empty lists would mean the whole swarm
		id.Role, id.unsealed = cluster.RoleNone, true
		return &id
	}

	id.Previews = map[string]bool{}
	for _, preview := range slices.Sorted(maps.Keys(previews.Of)) {
		switch {
		case slices.Contains(current, preview):
			id.Previews[preview] = true
		case slices.Contains(current, previews.Of[preview]):
			id.Previews[preview] = true
			id.covered = append(id.covered, preview)
		}
	}
	id.Stacks = append(current, id.covered...)

	return &id
}

// namedStacks returns the stacks that the client's rights name, without the previews that withSeals has added.
func (id *Identity) namedStacks() []string {
	return slices.DeleteFunc(slices.Clone(id.Stacks), func(s string) bool { return slices.Contains(id.covered, s) })
}

// refuseUnsealed returns an error if the client is confined, and none of its stacks has a seal. id may be nil.
func (id *Identity) refuseUnsealed() error {
	if id == nil || !id.unsealed {
		return nil
	}

	stack := id.Stacks[0]
	if cluster.HasPreviewForm(stack) {
		return errs.Deniedf("%s is limited to %s, which has no seal. If that was a preview, it has ended. An admin can give the "+
			"access the stack instead, which covers its previews", id.Name, stack)
	}

	return errs.Deniedf("%s is limited to sealed stacks, and %s has no seal. An admin can seal it with 'skep stack seal %[2]s', or "+
		"trust the client without a seal: skep access update %s --unconfine", id.Name, stack, cluster.GrantOf(id.Name))
}
