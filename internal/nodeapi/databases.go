package nodeapi

import "github.com/skep-dev/skep/internal/cluster"

// KindDatabases is the kind of stream on which a node answers a DatabaseQuery, once the leader has its DatabaseReport.
const KindDatabases = "databases"

// DatabaseQuery asks a node to search the containers of some tasks for databases now.
type DatabaseQuery struct {
	Tasks []string // their ids
}

// MaxReportedDatabases limits the entries of a DatabaseReport.
const MaxReportedDatabases = 256

// DatabaseReport lists the databases in the layers of a node's containers.
type DatabaseReport struct {
	NodeID    string // set by the leader
	Databases []ReportedDatabase
}

// ReportedDatabase is an entry of a DatabaseReport.
type ReportedDatabase struct {
	cluster.LayerDatabase
	// Copied means that the node has carried out a DatabaseOrder with a volume.
	Copied bool `json:",omitempty"`
}

// DatabaseOrder is the leader's answer to a ReportedDatabase whose container has ended.
type DatabaseOrder struct {
	Container, Path string
	// Volume is the volume that the node creates with Labels, and copies the database to. If it is empty, the database
	// is no longer a reason to keep the container.
	Volume string            `json:",omitempty"`
	Labels map[string]string `json:",omitempty"`
}
