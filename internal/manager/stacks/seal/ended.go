package seal

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// checkEnded returns an error if changes would leave an object of a preview without its seal. A client can create an object
// while the preview is being removed, or complete a request after the removal that it began before.
func checkEnded(v store.View, changes []store.Change) error {
	for _, c := range changes {
		if removesSeal(v, c) && occupied(v, c.ID) {
			return errs.Invalidf("the stack %s keeps its seal, because it still has a service, a network or a volume", c.ID)
		}
		if c.Op != store.OpCreate {
			continue
		}
		own := labelsOf(c.Object)
		if a, stack := cluster.AuthorOf(own), own[cluster.LabelStack]; a != nil && a.Previews[stack] && v.Seals()[stack] == nil {
			return errs.Invalidf("the preview %s has ended", stack)
		}
	}
	return nil
}

// occupied reports whether a stack still needs its seal. A purge may spare volumes.
func occupied(v store.View, stack string) bool {
	if store.Stacks.Get(v, stack).Purge.Active() {
		return store.HasServicesOrNetworks(v, stack)
	}
	return store.Occupied(v, stack)
}

// removesSeal reports whether a change deletes the record of a sealed stack.
func removesSeal(v store.View, c store.Change) bool {
	return c.Op == store.OpDelete && c.Kind == store.KindStack && v.Seals()[c.ID] != nil
}

func labelsOf(object any) map[string]string {
	switch o := object.(type) {
	case *cluster.Service:
		return o.Spec.Labels
	case *cluster.Network:
		return o.Spec.Labels
	case *cluster.Secret:
		return o.Spec.Labels
	case *cluster.Config:
		return o.Spec.Labels
	case *cluster.Volume:
		return o.Spec.Labels
	}
	return nil
}
