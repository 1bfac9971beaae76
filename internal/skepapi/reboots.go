package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// RebootRequest is the body of POST /skep/reboots.
type RebootRequest struct {
	Nodes []string // names or ids
	All   bool
	// Force reboots although the swarm has problems. Backups, moves, deploys and jobs are still awaited.
	Force bool
	// Settle is the pause after the reboot of the previous node.
	Settle time.Duration
	DryRun bool
}

// RebootPlan is the answer to a RebootRequest.
type RebootPlan struct {
	Nodes []RebootStatus // in the expected order
	// Outages says what does not work while the nodes reboot.
	Outages []string
	// LosesQuorum means that the swarm is without a leader meanwhile.
	LosesQuorum bool
}

// RebootStatus is an item of GET /skep/reboots; see Reboot.
type RebootStatus struct {
	NodeID, Node string
	Needed       bool
	Phase        cluster.RebootPhase
	Waits, Err   string
	Completed    time.Time `json:",omitzero"`
}
