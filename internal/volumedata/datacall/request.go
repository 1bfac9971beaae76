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
	Fetch     Op = "fetch"     // restores Snapshot, or the restore point Backup, and writes the number of bytes now and then
	Clone     Op = "clone"     // copies a snapshot of the volumes in Original, which it makes in a freeze of Pause at most
	Empty     Op = "empty"     // makes empty directories
	Seal      Op = "seal"      // keeps containers from mounting the volumes, because of Reason
	Prepare   Op = "prepare"   // writes what has arrived to disk
	Install   Op = "install"   // puts it in place, or Standbys if there are any
	Reinstall Op = "reinstall" // gives volumes that were set aside their names back
	Reuse     Op = "reuse"     // unseals the volumes, whichever transfer has sealed them
	Unseal    Op = "unseal"    // undoes Seal
	Cancel    Op = "cancel"    // unseals them, and deletes the files of the transfer
	Drop      Op = "drop"      // deletes them if the transfer has sealed them
	SetAside  Op = "set-aside" // renames the only volume if it has the id Copy
)

// The steps of a backup.
const (
	Stage  Op = "stage"  // brings the snapshots of Volumes nearly up to date
	Freeze Op = "freeze" // completes them while containers are frozen, for Pause at most
	Upload Op = "upload" // stores the copies that Freeze has made for the same Backup
	Dump   Op = "dump"   // stores the output of Command in Container
	Probe  Op = "probe"  // runs it, and discards the output
	Load   Op = "load"   // runs it with the dump in Snapshot as its input
	Verify Op = "verify" // only reads that dump
)

// The steps of passes, standbys and local restore points.
const (
	// Snapshot makes the snapshots of Standbys crash-consistent, in a freeze of Pause at most, unless they are so and
	// their volumes have not changed. Peer is the node that has the standbys, if there is one.
	Snapshot Op = "snapshot"
	Offer    Op = "offer"   // writes a ticket, and sends Peer what has changed in those copies since Bases
	Mirror   Op = "mirror"  // gets that from Peer, and so makes Standbys
	Confirm  Op = "confirm" // gives Standbys, which the node has, their new times
	// Claim completes Standbys for a recovery, and ends the promises to their source. With Automatic it fails until those
	// have run out.
	Claim     Op = "claim"
	Retire    Op = "retire"    // deletes Standbys, or with a Suffix makes them volumes that are set aside
	SavePoint Op = "savepoint" // stores a snapshot of Volumes on the node, as the restore point Backup
	DropPoint Op = "droppoint" // deletes the restore point Backup
	Inventory Op = "inventory" // lists the node's standbys and restore points
)

// Standby describes the copy of a volume on another node.
type Standby struct {
	cluster.TransferVolume
	// Copy is the VolumeCopy.ID of the volume on the node Source.
	Copy, Source string
	// Snapshot is the same for volumes that were copied in one freeze. It is empty while the standby is incomplete.
	Snapshot string `json:",omitempty"`
	// At is the last time at which the volume is known to have been the same, by the leader's clock.
	At time.Time `json:",omitzero"`
	// Automatic means that Source stops its tasks when it reaches neither a manager nor this standby.
	Automatic bool `json:",omitempty"`
	// Replaces is the Copy of another complete standby of that name, which a pass may overwrite. Any other may have writes
	// that no volume has.
	Replaces string `json:",omitempty"`
}

// Obstacle is a cause of an error that the leader acts on.
type Obstacle string

// The obstacles of a pass.
const (
	NoRoom  Obstacle = "no-room"  // the copy would take the disk past its limit
	TooSlow Obstacle = "too-slow" // the freeze has reached its limit
	// Outdated means that a backup is using the snapshots, or that the leader's facts about a standby are outdated.
	Outdated Obstacle = "outdated"
)

// Obstructed is an error with its Obstacle.
type Obstructed struct {
	Obstacle Obstacle
	Err      error
}

func (e Obstructed) Error() string { return e.Err.Error() }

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
	Checksum  Op = "checksum"   // runs Command in Container, and returns the checksum of its output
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
	// ForCopy means that the data is for a copy of a stack, which gets only spare room. Send then reads the result of Clone.
	ForCopy bool `json:",omitempty"`

	Standbys []Standby `json:",omitempty"`
	// Bases has the Standby.Snapshot from which the changes of each volume are sent. Without one, the node with the standby
	// first describes what it has.
	Bases     map[string]string `json:",omitempty"`
	Automatic bool              `json:",omitempty"`
	// Thorough makes a Snapshot copy all changes before its freeze, which is then shorter, but reads files a second time.
	Thorough bool `json:",omitempty"`
	// Recent makes an Upload store the last Snapshot, or a new one if that is old.
	Recent bool `json:",omitempty"`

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
	// Sum is the result of Checksum.
	Sum string `json:",omitempty"`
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

	Obstacle Obstacle `json:",omitempty"`
	// Taken is the time of a snapshot, from the start of the request. It is negative for one that was made before.
	Taken time.Duration `json:",omitempty"`
	CPU   time.Duration `json:",omitempty"`
	// Bases has those of the request for which the node has a manifest.
	Bases    map[string]string `json:",omitempty"`
	Standbys []Standby         `json:",omitempty"`
	Points   []string          `json:",omitempty"`
}

// TakenAt returns the time of the snapshot in the reply to a call that began at a time. It is never in the future.
func (r Reply) TakenAt(began time.Time) time.Time {
	return began.Add(min(r.Taken, time.Since(began))).UTC()
}
