package control

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Rules checks the specs of services, for the calls of users and for the loops that roll updates back.
type Rules struct {
	// CheckTask returns the errors with which every node would reject a task. If it is nil, there are none.
	CheckTask func(*swarm.TaskSpec) []error
}

// CheckRollback returns the error that an update of a service to its previous spec would get. The service must have one.
func (r Rules) CheckRollback(v store.View, s *cluster.Service) error {
	spec := *slot.WithScale(s.Previous, s.Spec)
	if err := (draft{Rules: r, v: v, spec: &spec, self: s, rollback: true}).settle(); err != nil {
		return err
	}
	return seal.CheckSpec(v, s, slot.WithScale(s.Previous, s.Spec))
}
