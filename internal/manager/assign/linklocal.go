package assign

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// closesLinkLocal reports whether a service is in a stack with NoLinkLocal and without a seal, which would decide instead.
// The job of a hook or of a one-off command is in the stack of its service. s may be nil.
func closesLinkLocal(v store.View, s *cluster.Service) bool {
	if s != nil && s.HookOf != nil {
		s = v.Service(s.HookOf.Service)
	}
	if s == nil {
		return false
	}

	record := store.Stacks.Get(v, s.Spec.Labels[cluster.LabelStack])

	return record != nil && record.NoLinkLocal && record.Seal == nil
}

// asksForLinkLocal reports whether a task has the label that opens link-local addresses.
func asksForLinkLocal(t *swarm.TaskSpec) bool {
	return t.ContainerSpec != nil && labels.Parse(t.ContainerSpec.Labels).LinkLocal
}
