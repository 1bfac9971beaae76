package overview

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Drain has what decides whether a drain stops services.
type Drain struct {
	NodeID   string
	Nodes    []swarm.Node
	Services []swarm.Service
	Tasks    []swarm.Task // at least those of the node
	Volumes  []skepapi.NodeVolume
}

// Warning names the services that the drain stops, because no other active node meets their constraints. It returns ""
// if there are none.
func (d Drain) Warning() string {
	_, stopped := d.outcome()
	if len(stopped) == 0 {
		return ""
	}

	return "The drain stops " + strings.Join(stopped, ", ") + " until a node is available: no other active node can run " +
		"their tasks. To keep them running, set the availability to pause."
}

// Moved returns the names of the services whose tasks go to other nodes, without those that wait for their data.
func (d Drain) Moved() []string {
	moved, _ := d.outcome()
	return moved
}

// outcome returns the sorted names of the services whose tasks move, and of those that have no other node. The task of a
// global service does not move.
func (d Drain) outcome() (moved, stopped []string) {
	var others []*cluster.Node
	for _, n := range d.Nodes {
		if n.ID != d.NodeID && n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive {
			others = append(others, &cluster.Node{
				ID: n.ID, Spec: &n.Spec, Description: &n.Description, Role: n.Spec.Role, Status: cluster.NodeStatus{Addr: n.Status.Addr},
			})
		}
	}

	for _, s := range d.Services {
		if !d.evicts(s) {
			continue
		}

		constraints, _ := cluster.ParseConstraints(cluster.ConstraintsOf(&s.Spec)) // managers have checked them
		fits := func(n *cluster.Node) bool { return cluster.MatchAll(constraints, n) }
		if !slices.ContainsFunc(others, fits) {
			stopped = append(stopped, s.Spec.Name)
		} else if s.Spec.Mode.Global == nil && s.Spec.Mode.GlobalJob == nil {
			moved = append(moved, s.Spec.Name)
		}
	}
	slices.Sort(moved)
	slices.Sort(stopped)

	return moved, stopped
}

// evicts reports whether the drain takes a task of a service from the node, also one that is still starting. The gateway
// stays there, and so does a service until its data has moved.
func (d Drain) evicts(s swarm.Service) bool {
	runs := slices.ContainsFunc(d.Tasks, func(t swarm.Task) bool {
		return t.ServiceID == s.ID && t.NodeID == d.NodeID && t.DesiredState == swarm.TaskStateRunning
	})
	heldByData := slices.ContainsFunc(d.Volumes, func(v skepapi.NodeVolume) bool {
		holds := v.OnDrain == skepapi.DrainMoves || v.OnDrain == skepapi.DrainStays
		return holds && v.NodeID == d.NodeID && slices.Contains(v.Services, s.Spec.Name)
	})

	return runs && !heldByData && !cluster.IsGateway(&s.Spec)
}
