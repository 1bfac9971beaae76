package skepapi

import "github.com/skep-dev/skep/internal/cluster"

// DryRun is the body of POST /skep/dry-run. Each field that is set stands for a request. The leader makes them in this
// order on a copy of its state, and answers with the first error.
type DryRun struct {
	NewClient *cluster.Grant `json:",omitempty"`
	// Client is the name of the client that gets Rights and Password.
	Client   string        `json:",omitempty"`
	Rights   *RightsChange `json:",omitempty"`
	Password string        `json:",omitempty"`

	// Target is read, but not written to.
	Target   *TargetRequest        `json:",omitempty"`
	Receiver *cluster.ReceiverSpec `json:",omitempty"`
}

// StackDryRun is the body of POST /skep/stacks/{name}/dry-run. It is DryRun for the requests about a stack.
type StackDryRun struct {
	Seal          *SealRequest    `json:",omitempty"`
	Values        *ValuesChange   `json:",omitempty"`
	Settings      *SettingsChange `json:",omitempty"`
	Draft, Follow *FollowRequest  `json:",omitempty"`
}

// NeedsAdmin reports whether one of the requests is only for an admin of the whole swarm.
func (d *StackDryRun) NeedsAdmin() bool { return d.Seal != nil || d.Draft != nil || d.Follow != nil }
