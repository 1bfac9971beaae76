package datacall

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Op is what a manager asks a node to do.
type Op string

// The steps of a transfer. Each needs Transfer and Volumes.
const (
	Send      Op = "send"      // writes a ticket, and sends Peer one pass over the only volume; with Still it must be sealed
	Receive   Op = "receive"   // gets that from Peer, and writes the number of bytes now and then
	Fetch     Op = "fetch"     // restores Snapshot, and writes the number of bytes now and then
	Empty     Op = "empty"     // makes empty directories
	Seal      Op = "seal"      // keeps containers from mounting the volumes, because of Reason
	Prepare   Op = "prepare"   // writes what has arrived to disk
	Install   Op = "install"   // puts it in place
	Reinstall Op = "reinstall" // gives volumes that were set aside their names back
	Reuse     Op = "reuse"     // unseals the volumes, whichever transfer has sealed them
	Unseal    Op = "unseal"    // undoes Seal
	Cancel    Op = "cancel"    // unseals them, and deletes the files of the transfer
	Drop      Op = "drop"      // deletes them if the transfer has sealed them
	SetAside  Op = "set-aside" // renames the only volume if it has the id Copy
)

// The steps of a backup.
const (
	Stage  Op = "stage"  // brings the still copies of Volumes nearly up to date
	Freeze Op = "freeze" // completes them while containers are frozen, for Pause at most
	Upload Op = "upload" // stores the copies that Freeze has made for the same Backup
	Dump   Op = "dump"   // stores the output of Command in Container
	Probe  Op = "probe"  // runs it, and discards the output
	Load   Op = "load"   // runs it with the dump in Snapshot as its input
	Verify Op = "verify" // only reads that dump
)

// Other requests.
const (
	Sizes     Op = "sizes"      // of Volumes
	Remove    Op = "remove"     // the only volume, unless a container refers to it
	Mark      Op = "mark"       // stores the id of the only volume and Keep with it, if it has the id Copy
	Find      Op = "find"       // fails unless Repository, a path, is there
	Pull      Op = "pull"       // Image, unless the node has it
	Identify  Op = "identify"   // returns the id of Image if it has not come from a registry
	SaveImage Op = "save-image" // writes Image
	LoadImage Op = "load-image" // reads that
)

// DumpFile is the name of the only file in the snapshot of a dump.
const DumpFile = "dump"

// Request is the beginning of a call.
type Request struct {
	Op       Op
	Transfer string                   `json:",omitempty"`
	Backup   string                   `json:",omitempty"`
	Volumes  []cluster.TransferVolume `json:",omitempty"`
	Pass     int                      `json:",omitempty"` // 0 begins with what the destination has
	Peer     Peer                     `json:",omitzero"`
	Still    bool                     `json:",omitempty"`
	Reason   string                   `json:",omitempty"`
	Copy     string                   `json:",omitempty"`
	Keep     bool                     `json:",omitempty"`
	Named    bool                     `json:",omitempty"` // a service names the volume
	Suffix   string                   `json:",omitempty"` // of the names of volumes that are set aside
	Size     int64                    `json:",omitempty"` // bytes that will arrive; 0 if unknown

	Repository cluster.Repository `json:",omitzero"`
	Snapshot   string             `json:",omitempty"`
	Parent     string             `json:",omitempty"` // the snapshot that says which files Upload need not read
	Tags       []string           `json:",omitempty"`
	Pause      time.Duration      `json:",omitempty"`
	Container  string             `json:",omitempty"`
	Command    []string           `json:",omitempty"`
	// Author is the limited client whose Command it is. If it is nil, the command may run in any container.
	Author *cluster.Author `json:",omitempty"`

	Image string `json:",omitempty"`
	Auth  string `json:",omitempty"` // in the format of the API's header
	// Sealed limits the pull for a sealed stack. It is nil for other services.
	Sealed *nodeapi.ImageRights `json:",omitempty"`
}

// Peer is the other node of a move. Send needs only its id.
type Peer struct{ NodeID, Addr, Ticket string }

// Reply is the end of a call.
type Reply struct {
	Err string `json:",omitempty"`
	// Code is restic's exit code, if that is the cause of Err.
	Code int `json:",omitempty"`
	// PeerLost means that the cause of Err is the connection between the nodes of a move.
	PeerLost bool `json:",omitempty"`
	// Output is the end of the standard error of a failed Command.
	Output string `json:",omitempty"`
	// Blank means that a dump is a compressed stream without content.
	Blank bool `json:",omitempty"`

	Labels   map[string]string `json:",omitempty"` // of the volume that was sent
	Size     int64             `json:",omitempty"` // of the volume or the snapshot
	Changed  int64             `json:",omitempty"` // bytes that were sent or added
	Sizes    map[string]int64  `json:",omitempty"`
	SetAside []string          `json:",omitempty"`
	Snapshot string            `json:",omitempty"`
	Pause    time.Duration     `json:",omitempty"`
	ImageID  string            `json:",omitempty"`
}
