package cluster

import (
	"slices"
	"time"
)

// Recovery is the state of `skep swarm restore --target`. No task is placed and no backup is made until it ends.
type Recovery struct {
	Target string // name
	// Nodes are those that the swarm had.
	Nodes []FormerNode
	// Until is the time that the user has gone back to. If it is zero, the newest backups are restored.
	Until time.Time `json:",omitzero"`
	// Restores is the list that the user has confirmed.
	Restores []PlannedRestore `json:",omitzero"`
	// Lost has the volumes and images that are in no backup, and Directories the bind mounts, which are in none either.
	Lost        []string
	Directories []string `json:",omitempty"`
	Warnings    []string `json:",omitempty"`
	// Started means that the user waits for no more nodes.
	Started bool   `json:",omitempty"`
	Err     string `json:",omitempty"`
}

// PlannedRestore is a backup from which a Recovery restores volumes, or a dump.
type PlannedRestore struct {
	Backup string // id
	// Volumes have the names that they get. For a dump, they are those that start empty.
	Volumes  []TransferVolume `json:",omitempty"`
	Services []string         `json:",omitempty"` // as in Transfer
	// Load means that the leader loads the dump, unless one of Volumes turns out to have survived.
	Load bool `json:",omitempty"`
	// ByHand is set in the place of Load if the service has no load command.
	ByHand bool `json:",omitempty"`
}

// DumpLoad is the state of a dump that must be loaded into a replica that a restore has started empty.
type DumpLoad struct {
	// State is BackupPending, BackupRunning or BackupFailed. A load is never repeated, since that could double rows.
	State  BackupState
	Err    string `json:",omitempty"`
	Output string `json:",omitempty"` // the end of the standard error of a failed command
	// Undo is the id of the transfer that returns the replica to its former data after a failure. It may be empty.
	Undo string `json:",omitempty"`
	// Replaced means that the replica has got other data after the failure, and no longer waits for the dump.
	Replaced bool `json:",omitempty"`
	// ByHand means that the service has no load command, so the user must load the dump. State is then empty.
	ByHand bool `json:",omitempty"`
}

// Active reports whether the load waits or runs.
func (l DumpLoad) Active() bool { return l.State == BackupPending || l.State == BackupRunning }

// LoadsDump reports whether a service gets no connections because of a DumpLoad. c may be nil.
func (c *Cluster) LoadsDump(serviceID string) bool {
	return c != nil && slices.ContainsFunc(c.UnloadedDumps[serviceID], func(id string) bool { return c.DumpLoads[id] != DumpLoad{} })
}

// FormerNode is a node of a swarm that was lost. A new node with its host name gets its labels and its volumes.
type FormerNode struct {
	ID       string `json:",omitempty"`
	Hostname string
	Manager  bool              `json:",omitempty"`
	Labels   map[string]string `json:",omitempty"`
}

// RegistryService is the name of the service of `skep registry enable`, and RegistryBackup the schedule that it gets.
const (
	RegistryService = "skep-registry"
	RegistryBackup  = "@daily"
)

// InDrill reports whether the swarm is a drill. c may be nil.
func (c *Cluster) InDrill() bool { return c != nil && c.Drill }
