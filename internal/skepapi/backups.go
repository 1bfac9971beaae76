package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// RestoreRequest is the body of POST /skep/backups/{id}/restore.
type RestoreRequest struct {
	Node   string `json:",omitempty"` // name or id; by default the node that has the volumes, if it is up
	Volume string `json:",omitempty"` // only this one
	As     string `json:",omitempty"` // the name of a new volume
}

// ServiceRestore is the body of POST /skep/backups/restore.
type ServiceRestore struct {
	Service string // the name of a service or a stack, or the id of one backup
	// Until is the time of the latest backup that counts. If it is zero, all do.
	Until time.Time `json:",omitzero"`
	RestoreRequest
	DryRun bool `json:",omitempty"`
}

// RestorePlan is the answer to a ServiceRestore.
type RestorePlan struct {
	Restores []BackupRestore // in their order
	// Notes explain the choice. Warnings are about other services, and about data that is not restored.
	Notes, Warnings []string `json:",omitempty"`
}

// BackupRestore is the restore of one backup. After a dry run, its transfer does not exist.
type BackupRestore struct {
	Backup   cluster.Backup
	Transfer TransferStatus
}

// NoValue removes the Region or CACert of an existing target.
const NoValue = "none"

// TargetRequest is the body of POST /skep/backup-targets. For an existing target, a field with the zero value keeps its
// setting. Credentials are kept only if the URL is.
type TargetRequest struct {
	Name string
	cluster.TargetAccess
	Passphrase      string
	Schedule, Check string
	ReadOnly        *bool  `json:",omitempty"`
	MinKeep         string `json:",omitempty"` // for labels.ParseRetention
	// TakeOver makes the swarm the owner of the target, and ends a drill.
	TakeOver bool `json:",omitempty"`
	// NewPassphrase replaces the stored passphrase, and Passphrase if that is another.
	NewPassphrase string `json:",omitempty"`
}

// TargetStatus is a target as the API shows it, without credentials.
type TargetStatus struct {
	Name, URL         string
	Schedule, Check   string
	HostKey           string `json:",omitempty"` // fingerprint
	Default, ReadOnly bool
	MinKeep           string
	// Owner describes the swarm that keeps this one from writing. It is empty if there is none.
	Owner string `json:",omitempty"`
	// Rekeyed lists the repositories that have NewPassphrase, in the answer to a request with one.
	Rekeyed []string `json:",omitempty"`
	// NotRekeyed lists the repositories that the swarm does not use, and in which that change has failed.
	NotRekeyed []string `json:",omitempty"`
}

// RecoveryRequest is the body of POST /skep/recovery.
type RecoveryRequest struct {
	cluster.TargetAccess
	Passphrase string
	// Snapshot is that of the state, by default the newest up to Until. If Until is zero, it also limits the volumes.
	Snapshot string    `json:",omitempty"`
	Until    time.Time `json:",omitzero"`
	// Confirmed has the snapshots of the Backups of a plan. If it is not nil, exactly these are restored.
	Confirmed []string `json:",omitzero"`
	ReadOnly  bool     `json:",omitempty"` // makes the swarm a drill; see Cluster.Drill
	DryRun    bool     `json:",omitempty"`
	// StateOnly restores the state like POST /swarm/restore: the swarm keeps its nodes, and no volume or image is restored.
	StateOnly bool `json:",omitempty"`

	ListenAddr, AdvertiseAddr, DataPathAddr string
}

// RecoveryPlan says what `skep swarm restore --target` brings back.
type RecoveryPlan struct {
	Snapshot string    `json:",omitempty"`
	Made     time.Time `json:",omitzero"`
	cluster.Recovery
	Stacks                     []string
	Services, Secrets, Configs int
	Images                     []string
	// Backups are those of Restores, each with only the volumes that are restored from it.
	Backups []cluster.Backup
	Drill   bool `json:",omitempty"`
	// StateOnly is that of the request. A daemon that does not know it leaves it false.
	StateOnly bool `json:",omitempty"`
	// TakesOver has the names of the targets that the restored swarm takes from the former one.
	TakesOver []string `json:",omitempty"`
}
