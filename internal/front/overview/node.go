package overview

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// Node is the status of a node.
type Node struct {
	Status
	Name string
	Role string // worker, manager or leader
	Do   string // what helps against Why
}

// NodeOf describes a node.
func NodeOf(n swarm.Node) Node {
	out := Node{Name: cmp.Or(n.Description.Hostname, n.ID), Role: string(n.Spec.Role)}
	out.Mark, out.Word = Good, string(n.Status.State)
	manager := cmp.Or(n.ManagerStatus, &swarm.ManagerStatus{})
	if manager.Leader {
		out.Role = "leader"
	}
	switch {
	case n.Status.State == swarm.NodeStateDown || n.Status.State == swarm.NodeStateDisconnected:
		reason := cmp.Or(strings.TrimSuffix(n.Status.Message, "."), "no manager hears from it")
		out.Mark, out.Why = Bad, fmt.Sprintf("The node is %s: %s.", n.Status.State, reason)
		out.Do = "Start the host and skep on it, or remove the node if it does not come back. Its tasks run on other nodes meanwhile."
	case manager.Reachability == swarm.ReachabilityUnreachable:
		out.Mark, out.Word, out.Why = Bad, "unreachable", "The manager does not answer the others."
		out.Do = "See whether its port 2377 can be reached from the other managers."
	case n.Status.State != swarm.NodeStateReady:
		out.Mark = Busy
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		out.Mark, out.Word = Off, "drained"
	case n.Spec.Availability == swarm.NodeAvailabilityPause:
		out.Mark, out.Word = Off, "paused"
	}
	return out
}
