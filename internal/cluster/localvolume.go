package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// LocalVolume is the record of a volume on the disks of nodes. Nodes report Copies, which are all that they have under
// its name. Packages moves, schedule and backup write the other fields.
type LocalVolume struct {
	Name string
	Meta
	// ID identifies the data through moves, restores and renames. It is also on the disk of Home, and in each backup.
	// It is empty until Home has reported the volume.
	ID     string       `json:",omitempty"`
	Copies []VolumeCopy `json:",omitempty"`
	// Home is the node whose copy tasks use. It stays when that node is removed.
	Home string `json:",omitempty"`
	// Copy is the VolumeCopy.ID of that copy. It is empty until Home has reported one.
	Copy string `json:",omitempty"`
	// Service is the name of the last service that has used the volume on Home.
	Service string `json:",omitempty"`
	// Kept means that all tasks with the volume run on Home, and only with Copy. It lasts until Service has the label
	// skep.keep-data=false, or a user removes the volume.
	Kept bool `json:",omitempty"`
	// Replica is nil for a volume that specs refer to by its name.
	Replica *ReplicaMount `json:",omitempty"`
	// Anchor is "IMAGE VOLUME:PATH", for the first named volume of the service of Replica. A renamed service is recognized
	// by it, and the two volumes move together. It is "IMAGE" if the service has no named volume.
	Anchor string `json:",omitempty"`
	// Left is the former Home, if a task has started elsewhere without the data. ID remains that of the data on Left.
	Left string `json:",omitempty"`
	// Target is where Service mounts the volume, if that is a copy of shipped files.
	Target string `json:",omitempty"`
	// Diverged means that the volume is a copy of shipped files, and that tasks have written to it on several nodes.
	// Each then stays with the copy on its node.
	Diverged bool `json:",omitempty"`
	// Awaited means that no task may use the volume before it has been restored.
	Awaited bool  `json:",omitempty"`
	Hold    *Hold `json:",omitempty"`
	// LostWrites has those of the last recoveries, the oldest first.
	LostWrites []LostWrites `json:",omitempty"`
}

// ReplicaMount is a mount of one replica whose data has no name in the spec: an anonymous volume, a VOLUME of the image,
// or a directory of the node.
type ReplicaMount struct {
	Service string // name
	Slot    int    // as in Task.Number
	Target  string // path in the container
	// Directory is the source of a bind mount. The volume is then empty, and only records which node has the directory.
	Directory string `json:",omitempty"`
}

var notInNames = regexp.MustCompile(`[^a-zA-Z0-9_.-]`)

// VolumeName returns the name for a new volume of the mount.
func (m ReplicaMount) VolumeName() string {
	return fmt.Sprintf("%s.%d-%.32s-%.3x", m.Service, m.Slot, notInNames.ReplaceAllString(path.Base(m.Target), "_"),
		sha256.Sum256([]byte(m.Target+"\x00"+m.Directory)))
}

// VolumeCopy is a volume on one node.
type VolumeCopy struct {
	NodeID   string
	Hostname string
	// ID differs between two volumes that a node has had under the same name, and between the source and the result of
	// a move.
	ID string
	// VolumeID and Kept are LocalVolume.ID and Kept as the node has them on disk. VolumeID is empty until the leader has
	// sent it.
	VolumeID string            `json:",omitempty"`
	Kept     bool              `json:",omitempty"`
	Labels   map[string]string `json:",omitempty"`
	// Named means that the node has on disk that a service names the volume.
	Named bool `json:",omitempty"`
	// SealedBy is the id of the transfer that kept containers from mounting it at the time of the report, or "".
	SealedBy string `json:",omitempty"`
	// Database is the kind of server whose files the volume has, such as "PostgreSQL", or "".
	Database string `json:",omitempty"`
	// DatabaseVersion is N if PostgreSQL's files are in the folder N/docker, as its image has them from 18 on. Otherwise it is 0.
	DatabaseVersion int `json:",omitempty"`
	// Volatile means that the server has its newest writes only in memory, as a Redis without its append-only file does.
	Volatile bool `json:",omitempty"`
	// Empty means that the volume stands for a folder of a project, and has nothing in it.
	Empty bool `json:",omitempty"`
	// External means that the data is not on the node's disk: the volume has a plugin or mount options.
	External bool `json:",omitempty"`
	// Written is the first file that a task has written to a copy of shipped files. It may be empty after a move.
	Written  string   `json:",omitempty"`
	Conflict Conflict `json:",omitzero"`
}

// Hold stops the tasks on Nodes that use a volume, and keeps all others that use it from starting.
type Hold struct {
	By     string // id of a Transfer or a Backup
	Nodes  []string
	Reason string // completes "volume NAME "
}

// CopyOn returns the copy on a node, or nil. o may be nil.
func (o *LocalVolume) CopyOn(nodeID string) *VolumeCopy {
	if o == nil {
		return nil
	}
	if i := slices.IndexFunc(o.Copies, func(c VolumeCopy) bool { return c.NodeID == nodeID }); i >= 0 {
		return &o.Copies[i]
	}
	return nil
}

// Rivals returns the copies on other nodes than Home that tasks can mount, and whose data may thus diverge from Home's.
// A copy with SealedBy is not among them, since a transfer keeps containers from mounting it.
func (o *LocalVolume) Rivals() []VolumeCopy {
	return slices.DeleteFunc(slices.Clone(o.Copies), func(c VolumeCopy) bool { return c.NodeID == o.Home || c.SealedBy != "" })
}

// IDOn returns the id of the data that a node has under the volume's name, or "" if it has none. It differs between the
// nodes of a global service. o may be nil.
func (o *LocalVolume) IDOn(nodeID string) string {
	switch c := o.CopyOn(nodeID); {
	case o != nil && o.Home == nodeID && o.ID != "" && o.Left == "" && (c == nil || c.ID == o.Copy):
		return o.ID
	case c == nil:
		return ""
	default:
		return cmp.Or(c.VolumeID, FirstVolumeID(o.Name, c.ID))
	}
}

// FirstVolumeID returns the id that a copy has until it is given one. The volumes of a transfer have the same
// VolumeCopy.ID, so the name is part of it.
func FirstVolumeID(name, copyID string) string {
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte(name+"/"+copyID)))
}

// VolumeState says whether tasks can have the data of a LocalVolume. It is derived from the record, and not stored.
type VolumeState int

// The states of a volume. The first that applies counts.
const (
	VolumeHeld      VolumeState = iota + 1 // a move, a restore or a backup keeps tasks from it; see Hold
	VolumeAwaited                          // it has yet to be restored
	VolumeUntracked                        // it has no record, is not kept, or Home has not reported a copy yet
	VolumeAbsent                           // Home has no volume of its name any more
	VolumeReplaced                         // Home has another volume of its name
	VolumePresent                          // Home has the copy that tasks use
)

// State returns the state of the volume. o may be nil.
func (o *LocalVolume) State() VolumeState {
	switch onHome := o.CopyOn(o.home()); {
	case o == nil:
		return VolumeUntracked
	case o.Hold != nil:
		return VolumeHeld
	case o.Awaited:
		return VolumeAwaited
	case !o.Kept || o.Copy == "":
		return VolumeUntracked
	case onHome == nil:
		return VolumeAbsent
	case onHome.ID != o.Copy:
		return VolumeReplaced
	}
	return VolumePresent
}

// Missing reports whether the data of a kept volume is not on Home, although it should be. o may be nil.
func (o *LocalVolume) Missing() bool {
	state := o.State()
	return state == VolumeAbsent || state == VolumeReplaced
}

// Blocked reports whether no task may start with the volume until a move, a restore or a backup has ended. What Home
// reports meanwhile says nothing about its data. o may be nil.
func (o *LocalVolume) Blocked() bool {
	state := o.State()
	return state == VolumeHeld || state == VolumeAwaited
}

// AnchoredAt reports whether Anchor describes the volume of a name.
func (o *LocalVolume) AnchoredAt(name string) bool { return strings.Contains(o.Anchor, " "+name+":") }

// Directory returns ReplicaMount.Directory, or "" for a volume that has data. o may be nil.
func (o *LocalVolume) Directory() string {
	if o == nil || o.Replica == nil {
		return ""
	}
	return o.Replica.Directory
}

// Database returns the kind of server whose files the copy on Home has, or "". o may be nil.
func (o *LocalVolume) Database() string {
	if c := o.CopyOn(o.home()); c != nil {
		return c.Database
	}
	return ""
}

// External reports whether the data is on no node's disk. The copy on Home decides; without one, there must be copies
// and all must be external. o may be nil.
func (o *LocalVolume) External() bool {
	if c := o.CopyOn(o.home()); c != nil {
		return c.External
	}
	return o != nil && len(o.Copies) > 0 && !slices.ContainsFunc(o.Copies, func(c VolumeCopy) bool { return !c.External })
}

func (o *LocalVolume) home() string {
	if o == nil {
		return ""
	}
	return o.Home
}
