package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Loss says what the loss of a node costs of volumes that belong together. GET /skep/losses lists them.
type Loss struct {
	NodeID, Node string
	Volumes      []string
	// Services has the names of those that use the volumes.
	Services, ServiceIDs []string
	// Directories are those of the node that these services, or others that must run beside them, write to. They have no copy.
	Directories []string `json:",omitempty"`
	// Lost means that the node is down, or lacks one of the volumes.
	Lost bool

	// Source is the kind of the newest copy: cluster.FromStandby or FromBackup. If it is empty, all data is lost.
	Source cluster.TransferSource
	// Standby is the host name of the node with that standby.
	Standby string `json:",omitempty"`
	// At is the time of that copy. Seconds is the longest that the stretch of writes after it can be.
	At      time.Time `json:",omitzero"`
	Seconds int64
	// Volatile has the volumes of a Redis without its append-only file. Their copies also lack what it had not saved.
	Volatile []string `json:",omitempty"`
	// Automatic means that the recovery needs no command.
	Automatic bool
	// Reason says why there is no recent standby, or no automatic recovery although a label asks for one.
	Reason string `json:",omitempty"`
}

// RecoverRequest is the body of POST /skep/nodes/{id}/recover.
type RecoverRequest struct {
	DryRun bool `json:",omitempty"`
	// NotBefore refuses the recovery if one of its copies is older, as after a standby was lost since the dry run.
	NotBefore time.Time `json:",omitzero"`
}

// NodeRecovery is the answer to a RecoverRequest.
type NodeRecovery struct {
	// Losses has the lost volumes of the node. Those without a Source are not recovered.
	Losses []Loss
	// Transfers is empty after a dry run.
	Transfers []TransferStatus
}

// Oldest returns the time of the oldest copy that is used, or zero if there is none.
func (r NodeRecovery) Oldest() (at time.Time) {
	for _, l := range r.Losses {
		if l.Source != "" && (at.IsZero() || l.At.Before(at)) {
			at = l.At
		}
	}

	return at
}
