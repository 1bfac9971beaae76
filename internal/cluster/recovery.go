package cluster

import (
	"time"
)

// Recovery is the state of `skep backup restore --all`. No task is placed and no backup is made until it ends.
type Recovery struct {
	Target string // name
	// Nodes are those that the swarm had.
	Nodes []FormerNode
	// Started means that the user waits for no more nodes.
	Started bool   `json:",omitempty"`
	Err     string `json:",omitempty"`
}

// FormerNode is a node of a swarm that was lost. A new node with its host name gets its labels and its volumes.
type FormerNode struct {
	Hostname string
	Manager  bool              `json:",omitempty"`
	Labels   map[string]string `json:",omitempty"`
}

// RecoveryRequest is the body of POST /skep/recovery.
type RecoveryRequest struct {
	TargetAccess
	Passphrase string
	Snapshot   string `json:",omitempty"` // of the state; by default the newest
	ReadOnly   bool   `json:",omitempty"` // of all targets afterwards
	DryRun     bool   `json:",omitempty"`

	ListenAddr, AdvertiseAddr, DataPathAddr string
}

// RecoveryPlan says what `skep backup restore --all` brings back.
type RecoveryPlan struct {
	Snapshot string    `json:",omitempty"`
	Made     time.Time `json:",omitzero"`
	Recovery
	Stacks                     []string
	Services, Secrets, Configs int
	Images                     []string
	// Backups has the newest backup of each replica, and Lost the volumes and images that are in none.
	Backups []Backup
	Lost    []string
}
