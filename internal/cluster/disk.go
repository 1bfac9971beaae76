package cluster

// DiskState describes the file system with a node's data. It is replicated, so a node reports only changes that matter.
type DiskState struct {
	// Full means that the node gets no new tasks while others have room.
	Full bool `json:",omitempty"`
	// Warning says why the disk will fill although the node has pruned all that it is allowed to.
	// It is empty if all is well.
	Warning string `json:",omitempty"`
}

// KindDisk is the kind of stream on which a node answers a DiskQuery with a NodeDisk in JSON.
const KindDisk = "disk"

// DiskQuery asks a node about its disk.
type DiskQuery struct {
	// Details asks for NodeDisk.Details, for which the node reads all directories of its volumes.
	Details bool
	// Paths asks for NodeDisk.Exists.
	Paths []string `cbor:",omitempty"`
}

// NodeDisk describes the file system with a node's data. GET /skep/disks returns one for each node. Sizes are in bytes.
type NodeDisk struct {
	NodeID   string
	Hostname string
	// Err says why the node has not answered. The sizes are zero then, and DiskState is its last report.
	Err string `json:",omitempty"`
	DiskState
	Size int64 // what is used, and Free; blocks that are reserved for root do not count
	Free int64
	// Details is nil unless the request has details=1.
	Details *DiskDetails `json:",omitempty"`
	// Exists says for each of DiskQuery.Paths whether the node has it. A node of 1.1 leaves it empty.
	Exists []bool `json:",omitempty"`
}

// DiskDetails says what takes the space on a node.
type DiskDetails struct {
	Images     int64
	BuildCache int64 // without the layers of images
	Containers int64 // what they have written to their own file systems
	Volumes    int64
	// StillCopies are the copies of volumes that backups read, without the data that they share with the volumes.
	StillCopies int64
	Logs        int64 // of containers
	KeptLogs    int64 // of tasks whose containers are gone
	// Reclaimable is the part of Images, BuildCache and StillCopies that the node removes when the disk is short.
	Reclaimable int64
}

// MaxDiskWarning limits the bytes of DiskState.Warning.
const MaxDiskWarning = 512

// BuildForSwarm is an option of BuildKit's image exporter. It marks the build of a deploy, whose image the node may
// remove when the swarm no longer needs it.
const BuildForSwarm = "skep.for-swarm"
