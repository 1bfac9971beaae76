package cluster

// DiskState describes the file system with a node's data. It is replicated, so a node reports only changes that matter.
type DiskState struct {
	// Full means that the node gets no new tasks while others have room.
	Full bool `json:",omitempty"`
	// Warning says why the disk will fill although the node has removed what it may. It is empty if all is well.
	Warning string `json:",omitempty"`
}
