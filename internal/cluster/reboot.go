package cluster

import "time"

// Boot is what a node reports about the present boot of its host.
type Boot struct {
	// ID changes with each boot. It is empty if the node cannot reboot its host.
	ID string `json:",omitempty"`
	// Outdated means that installed updates need a reboot.
	Outdated bool `json:",omitempty"`
	// Err is why the host refused the present order to reboot.
	Err string `json:",omitempty"`
	Start
}

// Start describes the first start of the daemon after a boot of its host. It is zero if the daemon knows no earlier boot.
type Start struct {
	// Started tells boots apart. It is in Unix seconds, by the node's clock.
	Started int64 `json:",omitempty"`
	// Downtime is how long before that the daemon last ran, up to a minute too long.
	Downtime time.Duration `json:",omitempty"`
	// Unplanned means that it was not stopped: the host lost its power, crashed or was reset.
	Unplanned bool `json:",omitempty"`
}

// RebootPhase is a step of a node's reboot.
type RebootPhase string

// The phases, in their order.
const (
	RebootNone        RebootPhase = ""
	RebootQueued      RebootPhase = "queued"
	RebootWithdrawing RebootPhase = "withdrawing" // it leaves DNS, and gives up floating addresses and tasks without data
	RebootOrdered     RebootPhase = "rebooting"   // until it reports another Boot.ID
	RebootStarting    RebootPhase = "starting"    // until its services are healthy
)

// Reboot is the state of a node's reboot. It is apart from the availability, so that it undoes no drain.
type Reboot struct {
	Phase RebootPhase `json:",omitempty"`
	Since time.Time   `json:",omitzero"` // start of the phase
	// Waits is what the phase waits for. It stays when the window closes on a queued node.
	Waits string `json:",omitempty"`
	// Err is why the reboot failed. No other begins until a user has cleared it.
	Err string `json:",omitempty"`
	// Completed is when the node's last reboot succeeded, and Canceled when a user canceled one.
	Completed, Canceled time.Time `json:",omitzero"`

	// Automatic means that the window has queued it. All, Force and Settle are those of the RebootRequest.
	Automatic  bool          `json:",omitempty"`
	All, Force bool          `json:",omitempty"`
	Settle     time.Duration `json:",omitempty"`
	// BootID is the boot that should end.
	BootID string `json:",omitempty"`
	// Services has the ids of the healthy services that had tasks on the node.
	Services []string `json:",omitempty"`
	// Evacuated means that no further task can move to another node. Package schedule sets it.
	Evacuated bool `json:",omitempty"`
}

// Begun reports whether the node has left the queue and its reboot is not over.
func (r *Reboot) Begun() bool { return r.Phase != RebootNone && r.Phase != RebootQueued }

// Rebooting reports whether the node prepares for a reboot or has not yet returned from it.
func (n *Node) Rebooting() bool {
	return n.Reboot.Phase == RebootWithdrawing || n.Reboot.Phase == RebootOrdered
}

// RebootOrdered reports whether the node has been told to reboot, and has neither returned nor refused.
func (n *Node) RebootOrdered() bool { return n.Reboot.Phase == RebootOrdered && n.Reboot.Err == "" }
