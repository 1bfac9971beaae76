package nodeapi

import "github.com/skep-dev/skep/internal/cluster"

// MaxReportedVolumes is the number of named volumes that a node reports at most.
const MaxReportedVolumes = 4096

// VolumeReport lists the named volumes of a node.
type VolumeReport struct {
	NodeID  string // set by the leader
	Volumes []ReportedVolume
	// Removed has the FirstVolumeID of each kept volume that a user has removed by its name since the last report.
	Removed []string `json:",omitempty"`
}

// ReportedVolume is an entry of a VolumeReport; see VolumeCopy.
type ReportedVolume struct {
	Name, ID string
	VolumeID string                `json:",omitempty"`
	Kept     bool                  `json:",omitempty"`
	Named    bool                  `json:",omitempty"`
	SealedBy string                `json:",omitempty"`
	Replica  *cluster.ReplicaMount `json:",omitempty"`
	Labels   map[string]string
	External bool
	Database string           `json:",omitempty"`
	Empty    bool             `json:",omitempty"`
	Written  string           `json:",omitempty"`
	Conflict cluster.Conflict `json:",omitzero"`

	DatabaseVersion int  `json:",omitempty"`
	Volatile        bool `json:",omitempty"`
}
