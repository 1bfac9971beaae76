package slot

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// wakeForUpdate gives a service that is scaled to zero a replica if its new spec changes the tasks. The update then
// fails or succeeds now, and not with the next request.
func wakeForUpdate(s *cluster.Service, now time.Time) {
	if !noReplicas(s.Spec) || cluster.IdleTime(s.Options()) == 0 || compareSpecs(s.Spec, s.Previous) == specSame {
		return
	}
	spec, one := *s.Spec, uint64(1)
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &one}
	s.Spec, s.Update = &spec, &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &now, Message: "update in progress"}
}

// Waking reports whether a service that follows the load has replicas, but no task yet. Its update must wait for one.
func Waking(s *cluster.Service, places []Place) bool {
	hasTask := func(pl Place) bool {
		return slices.ContainsFunc(pl.Tasks, func(t *cluster.Task) bool { return t.Desired != cluster.StateRemove })
	}
	return s.Spec.Labels[labels.Scale] != "" && !noReplicas(s.Spec) && !slices.ContainsFunc(places, hasTask)
}
