package cluster

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/errs"
)

// Mark returns rights with Confined set if they are only for sealed stacks. It never clears Confined.
func (all Seals) Mark(r ClientRights) ClientRights {
	isOpen := func(stack string) bool { return all[stack] == nil && !r.Previews[stack] }
	onlyStacks := len(r.Stacks) > 0 && len(r.Labels) == 0
	if onlyStacks && !slices.ContainsFunc(r.Stacks, isOpen) {
		r.Confined = true
	}

	return r
}

// MarkNew is Mark for the rights of a new client. It ignores the fields that only daemons set.
func (all Seals) MarkNew(r ClientRights) ClientRights {
	r.Confined, r.Previews = false, nil
	return all.Mark(r)
}

// MarkChanged is Mark for rights that an admin has made from old. A label or a stack without a seal frees a confined
// client, unless that would also give it back a stack that has lost its seal.
func (all Seals) MarkChanged(old, r ClientRights) (ClientRights, error) {
	r.Previews = maps.Clone(r.Previews)
	maps.DeleteFunc(r.Previews, func(stack string, _ bool) bool { return !slices.Contains(r.Stacks, stack) })

	isNewAndOpen := func(stack string) bool { return all[stack] == nil && !slices.Contains(old.Stacks, stack) }
	isLost := func(stack string) bool { return all[stack] == nil && slices.Contains(old.Stacks, stack) }
	widens := len(r.Labels) > 0 || slices.ContainsFunc(r.Stacks, isNewAndOpen)
	if r.Confined && widens {
		if at := slices.IndexFunc(r.Stacks, isLost); at >= 0 {
			return old, errs.Conflictf("the access is limited to sealed stacks, and %s has no seal: add --stack-rm %[1]s, "+
				"or --unconfine to allow that stack without a seal", r.Stacks[at])
		}
		r.Confined = false
	}

	return all.Mark(r), nil
}

// StacksOf returns the stacks of r that count now. The result can be empty for rights that are not for the whole swarm.
func (all Seals) StacksOf(r ClientRights) []string {
	return slices.DeleteFunc(slices.Clone(r.Stacks), func(stack string) bool {
		needsSeal := r.Confined || r.Previews[stack]
		return needsSeal && all[stack] == nil
	})
}
