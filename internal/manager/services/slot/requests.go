package slot

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// RouteView is the part of the state that the rules about open requests read.
type RouteView interface {
	DataView
	TasksOf(service string) []*cluster.Task
	RoutedIn(*swarm.ServiceSpec) *cluster.Network
}

// MayFinishRequests reports whether a task that should stop may keep running while a gateway has open requests at it.
// It may not if its service is removed, if it has data that only one task can use, or if another task waits for it.
func MayFinishRequests(v RouteView, t *cluster.Task) bool {
	s := v.Service(t.ServiceID)
	if s == nil || v.RoutedIn(s.Spec) == nil || !MayOverlap(v, t) {
		return false
	}

	return !slices.ContainsFunc(v.TasksOf(s.ID), func(next *cluster.Task) bool {
		waitsForStop := next.Key() == t.Key() && next.Desired < cluster.StateRunning
		lacksRoom := next.Status.State <= cluster.StatePending && next.Status.Err != "" // t may have its port or address
		return next.Active() && (waitsForStop || lacksRoom)
	})
}

// StartsBeside reports whether a new task of a site or of the gateway starts without waiting for old, which is stopping
// in its place. Waiting would cut the requests that old is finishing, as in a rollback right after an update.
func StartsBeside(v RouteView, s *cluster.Service, old *cluster.Task) bool {
	hasRequests := cluster.IsGateway(s.Spec) || v.RoutedIn(s.Spec) != nil
	return hasRequests && cluster.StartsFirst(s.Spec) && MayOverlap(v, old)
}
