package migrations

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// convertPreviewGrants records in the grants from before 1.3 which of their stacks have been previews. Nothing is left of
// a preview that has ended, so that is inferred from its name.
func convertPreviewGrants(v store.View) ([]store.Change, error) {
	var changes []store.Change
	for _, old := range store.Grants.List(v) {
		if old.Confined {
			continue
		}

		rights, changed := old.ClientRights, false
		rights.Previews = maps.Collect(maps.All(old.Previews))
		for _, stack := range old.Stacks {
			if _, recorded := old.Previews[stack]; !recorded && cluster.HasPreviewForm(stack) {
				rights.Previews[stack] = store.Previews(v).Exists(stack) || wasPreview(v, old, stack)
				changed = true
			}
		}

		if changed {
			g := *old
			g.SetRights(rights)
			changes = append(changes, store.Grants.Update(&g))
		}
	}

	return changes, nil
}

// wasPreview reports whether a stack of a grant, whose name has the form of a preview's, is probably an ended preview.
func wasPreview(v store.View, g *cluster.Grant, name string) bool {
	seals := v.Seals()
	isSealed := func(stack string) bool { return seals[stack] != nil }
	if g.Role.Includes(cluster.RoleOperate) && slices.ContainsFunc(g.Stacks, isSealed) {
		// All its stacks had to be sealed, so one without a seal was a preview, even if the client has deployed to it since.
		return !isSealed(name)
	}

	if store.Stacks.Get(v, name) != nil || store.Occupied(v, name) {
		return false
	}

	return slices.ContainsFunc(store.Stacks.List(v), func(s *cluster.Stack) bool {
		hasFollowedGit := s.PreviewAgeKey != "" || len(s.Runs) > 0
		return hasFollowedGit && strings.HasPrefix(name, previewPrefix(s.Name))
	})
}

// previewPrefix returns the beginning of the names of a stack's previews: that for an empty branch, without its hash.
func previewPrefix(stack string) string {
	name := cluster.PreviewName(stack, "")
	return name[:strings.LastIndex(name, "-")+1]
}
