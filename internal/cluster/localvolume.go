package cluster

import (
	"slices"
	"time"
)

// LocalVolume is what the swarm knows of the named volumes that nodes have under one name. Nodes report Copies.
// Packages placement, schedule and backup write the other fields.
type LocalVolume struct {
	Name string
	Meta
	Copies []VolumeCopy `json:",omitempty"`
	// Home is the node whose copy tasks use. It stays when that node is removed.
	Home string `json:",omitempty"`
	// Service is the name of the last service that has used the volume on Home. Kept is set if --keep-data applies to
	// that service.
	Service string `json:",omitempty"`
	Kept    bool   `json:",omitempty"`
	// Left is the former Home, if a task has started elsewhere without the data.
	Left string `json:",omitempty"`
	// Awaited means that no task may use the volume before it has been restored.
	Awaited bool  `json:",omitempty"`
	Hold    *Hold `json:",omitempty"`
}

// VolumeCopy is a volume on one node.
type VolumeCopy struct {
	NodeID   string
	Hostname string
	// ID differs between two volumes that a node has had under the same name.
	ID     string
	Labels map[string]string `json:",omitempty"`
	// External means that the data is not on the node's disk: the volume has a plugin or mount options.
	External bool `json:",omitempty"`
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

// MaxReportedVolumes is the number of named volumes that a node reports at most.
const MaxReportedVolumes = 4096

// VolumeReport lists the named volumes of a node.
type VolumeReport struct {
	NodeID  string // set by the leader
	Volumes []ReportedVolume
}

// ReportedVolume is an entry of a VolumeReport; see VolumeCopy.
type ReportedVolume struct {
	Name, ID string
	Labels   map[string]string
	External bool
}

// NodeVolume is a volume on one node, as GET /skep/volumes lists it.
type NodeVolume struct {
	Name, NodeID, Node string
	Labels             map[string]string
	// Size is in bytes. It is -1 if it was not asked for, or if the node has not answered.
	Size     int64
	Services []string // those with a task that has it, or else the last one
	// OnDrain says what a drain of the node does to a replica with the volume. It is empty if there is none, or it does not matter.
	OnDrain string
	// Kept means that the data moves with its service.
	Kept       bool
	LastBackup time.Time `json:",omitzero"`
	// Note says why the copy is not simply in use, such as "node is down". It may be empty.
	Note string
}

// Values of NodeVolume.OnDrain.
const (
	DrainMoves  = "moves"  // the data goes along
	DrainLeaves = "leaves" // the replica starts elsewhere without it
)

// BorrowedVolume is the body of POST /skep/borrowed-volumes: a volume whose data stays in a directory of Docker.
type BorrowedVolume struct {
	Name, Path string
	Labels     map[string]string
}
