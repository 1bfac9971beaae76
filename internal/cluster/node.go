package cluster

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
)

// Messages in the status of a node that is down on purpose.
const (
	NodeLeft   = "left the swarm"
	NodeHalted = "the host shuts down"
	NodeLost   = "the host does not answer"
)

// Down reports whether the node is down, so that its tasks do not run any more. An unknown state
// is not down. A nil node is down.
func (n *Node) Down() bool { return n == nil || n.Status.State == swarm.NodeStateDown }

// Halted reports whether the node has said that its host shuts down. Docker's status has only a message for that.
func (n *Node) Halted() bool { return n.Status.Message == NodeHalted }

// Lost reports whether the node is down because its host does not answer. If only its daemon is away, its containers
// still serve their connections.
func (n *Node) Lost() bool {
	return n.Status.State == swarm.NodeStateDown && n.Status.Message == NodeLost
}

// Left reports whether the node has said that it leaves the swarm.
func (n *Node) Left() bool { return n.Status.Message == NodeLeft }

// Departed reports whether the node is down on purpose: it has left the swarm, or is a worker that was drained.
func (n *Node) Departed() bool {
	return n.Down() && (n.Left() || n.Draining() && n.Manager == nil)
}

// Draining reports whether users have drained the node.
func (n *Node) Draining() bool {
	return n.Spec != nil && n.Spec.Availability == swarm.NodeAvailabilityDrain
}

// Paused reports whether the node accepts no new tasks.
func (n *Node) Paused() bool {
	return n.Spec != nil && n.Spec.Availability == swarm.NodeAvailabilityPause
}

// ParseAvailability checks an availability. The default is active.
func ParseAvailability(a swarm.NodeAvailability) (swarm.NodeAvailability, error) {
	switch a {
	case "":
		return swarm.NodeAvailabilityActive, nil
	case swarm.NodeAvailabilityActive, swarm.NodeAvailabilityPause, swarm.NodeAvailabilityDrain:
		return a, nil
	}
	return "", errs.Invalidf("invalid Availability: %q", string(a))
}

// Ready reports whether the node is up and accepts tasks.
func (n *Node) Ready() bool {
	return n != nil && n.Status.State == swarm.NodeStateReady && !n.Draining() && !n.Paused() && !n.Rebooting()
}

// Hostname returns the host name of a node, or its id if it has none yet.
func (n *Node) Hostname() string {
	if n.Description == nil || n.Description.Hostname == "" {
		return n.ID
	}
	return n.Description.Hostname
}

// Up reports whether the node has a session, whatever its availability is. n may be nil.
func (n *Node) Up() bool { return n != nil && n.Status.State == swarm.NodeStateReady }
