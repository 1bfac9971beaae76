package skepapi

import "github.com/skep-dev/skep/internal/cluster"

// NodeDisk describes the file system with a node's data. GET /skep/disks returns one for each node. Sizes are in bytes.
type NodeDisk struct {
	NodeID   string
	Hostname string
	// Err says why the node has not answered. The sizes are zero then, and DiskState is its last report.
	Err string `json:",omitempty"`
	cluster.DiskState
	Size int64 // what is used, and Free; blocks that are reserved for root do not count
	Free int64
	// Details is nil unless the request has details=1.
	Details *DiskDetails `json:",omitempty"`
	// Exists says for each of DiskQuery.Paths whether the node has it.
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
