package sim

import (
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// outages has the slots that updates have taken out of service and not yet restored, by service.
// Slots that fail for other reasons are not included.
type outages map[string]map[cluster.SlotKey]bool

// check processes a log entry. It returns an error if a rolling update has taken more slots out of service than
// its parallelism allows. Only entries of rollout take slots out.
func (o outages) check(before, after store.View, byRollout bool, changes []store.Change) error {
	for id, places := range o {
		for key := range places {
			if !out(after, id, key) {
				delete(places, key)
			}
		}
		if len(places) == 0 {
			delete(o, id)
		}
	}
	if !byRollout {
		return nil
	}
	for _, c := range changes {
		if c.Kind != store.KindTask || c.Task == nil {
			continue
		}
		was := before.Task(c.ID)
		// Count only changes that stop a serving task and leave its slot without one.
		if was == nil || was.Desired != cluster.StateRunning || !was.Status.Serving || c.Task.Desired <= cluster.StateRunning ||
			!out(after, was.ServiceID, was.Key()) {
			continue
		}
		if o[was.ServiceID] == nil {
			o[was.ServiceID] = map[cluster.SlotKey]bool{}
		}
		o[was.ServiceID][was.Key()] = true
		svc := after.Service(was.ServiceID)
		if n, limit := len(o[was.ServiceID]), mayBeOut(svc); n > limit {
			return fmt.Errorf("the update of service %s has %d places out of service; %d are allowed", svc.Spec.Name, n, limit)
		}
	}
	return nil
}

// out reports whether a slot waits for its new task: no task serves, its node is up, and the new
// task has neither served nor ended.
func out(v store.View, service string, key cluster.SlotKey) bool {
	svc, waits := v.Service(service), false
	if svc == nil {
		return false
	}
	for _, t := range v.TasksOf(service) {
		if t.Key() != key || t.Desired > cluster.StateRunning {
			continue
		}
		n := v.Node(t.NodeID)
		if t.Status.Serving || t.Status.State.Terminal() || n != nil && (n.Down() || n.Draining()) {
			return false
		}
		waits = true
	}
	return waits
}

// mayBeOut returns how many slots an update may take out of service: its parallelism or, with the
// order start-first, none unless nodes lack room.
func mayBeOut(s *cluster.Service) int {
	config := s.Spec.UpdateConfig
	if s.Update != nil && strings.HasPrefix(string(s.Update.State), "rollback") {
		config = s.Spec.RollbackConfig
	}
	c := slot.UpdateOf(config)
	switch {
	case c.Order == swarm.UpdateOrderStartFirst && (s.Update == nil || !strings.Contains(s.Update.Message, "stopping tasks first")):
		return 0
	case c.Parallelism == 0:
		return 1 << 30 // parallelism 0 means no limit
	}
	return int(c.Parallelism)
}
