package overview

import (
	"cmp"

	"github.com/moby/moby/api/types/swarm"
)

// Node is the status of a node.
type Node struct {
	Status
	Name string
	Role string // worker, manager or leader
	Do   string // what helps against Why
}

// Drained is the Word of a ready node with the availability drain.
const Drained = "drained"

// NodeOf describes a node.
func NodeOf(n swarm.Node, problems Problems) Node {
	out := Node{Name: cmp.Or(n.Description.Hostname, n.ID), Role: string(n.Spec.Role)}
	out.Mark, out.Word = Good, string(n.Status.State)
	manager := cmp.Or(n.ManagerStatus, &swarm.ManagerStatus{})
	if manager.Leader {
		out.Role = "leader"
	}
	switch {
	case n.Status.State == swarm.NodeStateDown || n.Status.State == swarm.NodeStateDisconnected:
		out.Mark, out.Why = Bad, cmp.Or(n.Status.Message, "no manager hears from it")
	case manager.Reachability == swarm.ReachabilityUnreachable:
		out.Mark, out.Word, out.Why = Bad, "unreachable", "it does not answer the other managers"
	case n.Status.State != swarm.NodeStateReady:
		out.Mark = Busy
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		out.Mark, out.Word = Off, Drained
	case n.Spec.Availability == swarm.NodeAvailabilityPause:
		out.Mark, out.Word = Off, "paused"
	}
	if own := problems.OfNode(n.ID).WithoutNotes(); own.Wrong() {
		out.Mark, out.Why, out.Do = Bad, own.Reasons(), own.List[0].Advice
	} else if out.Mark == Bad && problems.Complete { // it has left, or was drained first
		out.Mark, out.Why = Off, ""
	}
	return out
}
