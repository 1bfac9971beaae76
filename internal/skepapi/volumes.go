package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// NodeVolume is a volume on one node, as GET /skep/volumes lists it.
type NodeVolume struct {
	Name, NodeID, Node string
	ID                 string // see LocalVolume.IDOn
	// Directory is set if the volume only stands for this directory of the node, which is neither moved nor backed up.
	Directory string `json:",omitempty"`
	Labels    map[string]string
	// Size is in bytes. It is -1 if it was not asked for, or if the node has not answered.
	Size     int64
	Services []string // those with a task that has it, or else the last one
	// OnDrain says what a drain of the node does to a replica with the volume. It is empty unless HoldsReplica.
	OnDrain string
	// DrainObstacle says why the move would fail if OnDrain is DrainMoves. It is empty if no reason is known in advance.
	DrainObstacle string `json:",omitempty"`
	// Kept means that the data moves with its service.
	Kept   bool
	Target string `json:",omitempty"` // see LocalVolume
	// Database, Empty and Conflict are those of VolumeCopy.
	Database string           `json:",omitempty"`
	Empty    bool             `json:",omitempty"`
	Conflict cluster.Conflict `json:",omitzero"`
	// DatabaseVersion is that of VolumeCopy too.
	DatabaseVersion int `json:",omitempty"`
	// LeftBehind means that a task has started on another node without this data.
	LeftBehind bool `json:",omitempty"`
	// Lost means that the volume is kept, and that its node is down or removed, or does not have it.
	Lost       bool      `json:",omitempty"`
	LastBackup time.Time `json:",omitzero"`
	// Note says why the copy is not simply in use, such as "node is down". It may be empty.
	Note string
}

// HoldsReplica reports whether the volume has the data of one active replica. It does not if replicas share it, or if
// their service has declared that it keeps no data.
func (v NodeVolume) HoldsReplica() bool { return v.OnDrain != "" }

// Values of NodeVolume.OnDrain.
const (
	DrainMoves  = "moves"  // the data goes along
	DrainStays  = "stays"  // the replica stays, since it writes to a directory of the node
	DrainLeaves = "leaves" // the replica starts elsewhere without it
)

// BorrowedVolume is the body of POST /skep/borrowed-volumes: a volume whose data stays in a directory of Docker.
type BorrowedVolume struct {
	Name, Path string
	Labels     map[string]string
}

// MoveRequest is the body of POST /skep/volumes/{name}/move.
type MoveRequest struct {
	Node   string                 // name or id; if it is empty, the scheduler selects one
	Source cluster.TransferSource `json:",omitempty"` // FromNode if it is empty; not FromBackup
	// Name is a new name for the volume, which stays on its node. Node and Source must then be empty.
	Name string `json:",omitempty"`
}

// TransferStatus is a Transfer as the API shows it.
type TransferStatus struct {
	ID        string
	Source    cluster.TransferSource
	Volumes   []cluster.TransferVolume
	Backup    string `json:",omitempty"` // id
	FromID    string
	From, To  string // host names
	Automatic bool
	Phase     cluster.TransferPhase
	Err       string
	SetAside  []string
	// Copied and Total are bytes. Total is 0 while it is unknown.
	Copied, Total int64
}

// LoadsDump reports whether the transfer empties its volumes for a dump, which the leader loads after the transfer.
func (t TransferStatus) LoadsDump() bool { return t.Source == cluster.FromEmpty && t.Backup != "" }
