package cluster

import (
	"slices"
	"strings"
	"time"
)

// Transfer gives volumes that belong together new data on one node: a move, a restore, a recovery or a copy. Package
// schedule selects and checks the node, and package moves does the rest.
type Transfer struct {
	ID string
	Meta
	Source  TransferSource
	Volumes []TransferVolume
	Backup  string `json:",omitempty"` // id, for FromBackup; with FromEmpty, that of a dump of Services[0] to load
	// From is the node that has the data so far, and may be empty. To is empty until the scheduler has selected it,
	// preferably the node with the host name Prefer.
	From, To string
	Prefer   string `json:",omitempty"`
	// Services are the ids of the services whose tasks must be able to run on To.
	Services []string `json:",omitempty"`
	// After has the ids of the earlier transfers of the same restore. This one begins when none of them is busy.
	After []string `json:",omitempty"`
	// Staged means that it stops no task until that is cleared. Fetched is set when it has come that far.
	Staged, Fetched bool `json:",omitempty"`
	// Recovers is zero unless the transfer is a recovery, which fails if From has its data again. It is the time of the data.
	Recovers time.Time `json:",omitzero"`
	// LostCopies has the VolumeCopy.ID of each volume that a recovery replaces, by name.
	LostCopies map[string]string `json:",omitempty"`
	// Copy is nil unless the volumes get the data of those of another stack, which TransferVolume.Original names.
	Copy *TransferCopy `json:",omitempty"`
	// Automatic means that a drain or a constraint has caused it.
	Automatic bool `json:",omitempty"`
	// DirectoriesCopied means that a user has said that To has the directories which the tasks write to.
	DirectoriesCopied bool `json:",omitempty"`

	Phase TransferPhase
	Since time.Time // start of the phase
	// Err is why it has failed, or why the current phase does not end.
	Err string `json:",omitempty"`
	// NoRoom means that a copy has failed because it would have filled a disk too far.
	NoRoom bool `json:",omitempty"`
	// SetAside has the new names of the volumes that To had under the same names.
	SetAside []string `json:",omitempty"`
	// Chores are left to do on nodes. A node that is down does them when it returns.
	Chores []Chore `json:",omitempty"`
}

// TransferCopy is what a Transfer needs to know for the volumes of another stack.
type TransferCopy struct {
	// NodeID has the volumes of FromVolumes, whose tasks are frozen for Pause at most.
	NodeID string        `json:",omitempty"`
	Pause  time.Duration `json:",omitempty"`
	// Mounts has LocalVolume.Replica for the new volumes that no spec names.
	Mounts map[string]ReplicaMount `json:",omitempty"`
}

// TransferSource says where the data of a Transfer comes from.
type TransferSource string

// Sources.
const (
	FromNode     TransferSource = "node"
	FromBackup   TransferSource = "backup"
	FromEmpty    TransferSource = "empty"
	FromExisting TransferSource = "existing" // the copy that To has
	FromStandby  TransferSource = "standby"  // the standbys that To has
	FromVolumes  TransferSource = "volumes"  // a snapshot of other volumes; see Transfer.Copy
)

// TransferVolume is a volume of a Transfer.
type TransferVolume struct {
	Name string
	// ID is LocalVolume.ID. In a transfer it is the id that the volume gets; if it is empty, the volume gets a new one.
	ID       string            `json:",omitempty"`
	Target   string            `json:",omitempty"` // in a backup, ReplicaMount.Target
	Original string            `json:",omitempty"` // its name in the backup, after it was set aside, or before a rename
	Labels   map[string]string `json:",omitempty"`
}

// TransferPhase is the state of a Transfer. Until Installing, a failure leaves everything as it was. From then on To is
// the volumes' Home, and the transfer only goes forward.
type TransferPhase string

// Phases, in their order.
const (
	TransferRequested  TransferPhase = "requested"
	TransferCopying    TransferPhase = "copying"    // while the tasks run
	TransferStopping   TransferPhase = "stopping"   // the tasks stop, and the rest is copied
	TransferInstalling TransferPhase = "installing" // the copy takes the place of the volume
	TransferStarting   TransferPhase = "starting"   // the source is kept until the tasks serve
	TransferDone       TransferPhase = "done"
	TransferFailed     TransferPhase = "failed"
)

// Chore is what a node must do with a volume after a Transfer.
type Chore struct {
	NodeID string
	Op     ChoreOp
	Volume string
	Copy   string `json:",omitempty"` // VolumeCopy.ID; a volume with another one is left alone
}

// ChoreOp is the kind of a Chore.
type ChoreOp string

// Kinds of chores.
const (
	ChoreCancel   ChoreOp = "cancel"    // undo what a failed transfer has prepared
	ChoreDrop     ChoreOp = "drop"      // delete the source of a move
	ChoreSetAside ChoreOp = "set-aside" // rename a copy that has been replaced
)

// AsideMark begins the suffix that a transfer appends to the name of a volume which it sets aside.
const AsideMark = ".replaced-"

// FormerName returns the name that a volume had before it was set aside. For any other it returns the name itself.
func FormerName(name string) string {
	if at := strings.LastIndex(name, AsideMark); at > 0 {
		return name[:at]
	}

	return name
}

// Reinstalls reports whether the transfer restores volumes that were set aside, or renames one. In such a transfer, a volume without an
// Original was empty at that time, and becomes empty again.
func (t *Transfer) Reinstalls() bool {
	return t.Source == FromExisting && slices.ContainsFunc(t.Volumes, func(v TransferVolume) bool { return v.Original != "" })
}

// Needs reports whether name is a volume of the transfer, or a set-aside volume that the transfer reinstalls.
func (t *Transfer) Needs(name string) bool {
	return t.Has(name) || t.Reinstalls() && slices.ContainsFunc(t.Volumes, func(v TransferVolume) bool { return v.Original == name })
}

// Ended reports whether the transfer is done or has failed.
func (t *Transfer) Ended() bool { return t.Phase == TransferDone || t.Phase == TransferFailed }

// Busy reports whether the transfer is in a phase before TransferStarting, so that To does not have the volumes yet.
func (t *Transfer) Busy() bool { return !t.Ended() && t.Phase != TransferStarting }

// Names returns the names of the volumes.
func (t *Transfer) Names() (names []string) {
	for _, v := range t.Volumes {
		names = append(names, v.Name)
	}
	return names
}

// Has reports whether one of the volumes is part of the transfer.
func (t *Transfer) Has(names ...string) bool {
	return slices.ContainsFunc(t.Volumes, func(v TransferVolume) bool { return slices.Contains(names, v.Name) })
}

// In returns a copy of the transfer that enters a phase.
func (t *Transfer) In(phase TransferPhase, now time.Time) *Transfer {
	c := *t
	c.Phase, c.Since, c.Err = phase, now.UTC(), ""
	return &c
}

// Fail returns a copy of the transfer that has failed, with the chores that undo it. It is for phases before Installing.
func (t *Transfer) Fail(reason string, now time.Time) *Transfer {
	c := t.In(TransferFailed, now)
	c.Err = reason
	if t.Phase == TransferRequested { // no node has begun, so there is nothing to undo
		return c
	}
	c.Chores = slices.Clone(t.Chores)
	nodes := slices.Compact([]string{t.From, t.To})
	if t.Copy != nil && !slices.Contains(nodes, t.Copy.NodeID) {
		nodes = append(nodes, t.Copy.NodeID)
	}
	for _, node := range nodes {
		for _, name := range t.Names() {
			if node != "" {
				c.Chores = append(c.Chores, Chore{NodeID: node, Op: ChoreCancel, Volume: name})
			}
		}
	}
	return c
}
