package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Backup is one run of restic, and the snapshot that it has made. Package backup writes it.
type Backup struct {
	ID string
	Meta
	Kind       BackupKind
	Target     string // name
	Repository string
	// Service is a name, since backups outlive services. Labels are those by which clients own the service.
	Service string            `json:",omitempty"`
	Labels  map[string]string `json:",omitempty"`
	// Owner is the name of the service to which the backup belongs now, or "" if there is none. It differs from Service
	// after a rename. It is not stored: only the API's list has it.
	Owner string `json:",omitempty"`
	// Load is nil unless a restore has left this dump to be loaded, and zero if the user must do that. Like
	// Owner, it is not stored.
	Load *DumpLoad `json:",omitempty"`
	// Swarm is the id of the swarm that has made the snapshot. It is empty if that is this one, and not a
	// restored copy of it.
	Swarm string `json:",omitempty"`
	// Slot tells the backups of one service apart: the number of the replica, or the host name for a global service.
	Slot    string           `json:",omitempty"`
	NodeID  string           `json:",omitempty"`
	Node    string           `json:",omitempty"` // host name
	Volumes []TransferVolume `json:",omitempty"`
	// Dumped has the volume that a dump stands for, if there is one. The tags of a snapshot from skep 1.2 name
	// all volumes of the replica.
	Dumped []TransferVolume `json:",omitempty"`
	// Spare means that a dump stands for no mount, since the same request has copied all of them.
	Spare bool `json:",omitempty"`
	// Uncovered describes the writable mounts of the replica that neither a copy nor a dump has.
	Uncovered []string `json:",omitempty"`
	Image     string   `json:",omitempty"` // name, for BackupImage
	ImageID   string   `json:",omitempty"`
	Percent   int      `json:",omitempty"` // of the data that a check reads

	State     BackupState
	Attempts  int       `json:",omitempty"`
	Requested time.Time // the same for the replicas of a service
	Started   time.Time `json:",omitzero"`
	Ended     time.Time `json:",omitzero"`
	// Err is why it has failed, or what it waits for. Output is the end of what a failed dump command has written.
	Err    string `json:",omitempty"`
	Output string `json:",omitempty"`

	// Damaged means that this check or an earlier one has found damage, and that no check has since read all data
	// without finding any.
	Damaged bool `json:",omitempty"`

	// Missing is the id of a snapshot that has disappeared from the repository. The backup then counts as failed, and stays
	// listed until a user accepts the loss. Losses is the number of such backups that have made a check or prune fail.
	Missing string `json:",omitempty"`
	Losses  int    `json:",omitempty"`
	// Suspect says why the snapshot may lack the service's data. It is empty for a good backup, and once a user has
	// accepted it. Shrunk means that an earlier backup had much more data.
	Suspect string `json:",omitempty"`
	Shrunk  bool   `json:",omitempty"`
	// BeforeDeploy means that a deploy has asked for it. Such backups push out only each other.
	BeforeDeploy bool `json:",omitempty"`
	// Frequent means that it stores the snapshot of a pass, and is of no schedule. Such backups push out only each other too.
	Frequent bool `json:",omitempty"`
	// Unasked means that it is the first backup of a service whose volumes get no passes. Its freeze is short.
	Unasked bool `json:",omitempty"`
	// CPU is the time that restic has taken, for Frequent.
	CPU time.Duration `json:",omitempty"`
	// Purged is the stack whose purge has asked for this backup of the state, which retention then keeps for its values.
	Purged string `json:",omitempty"`
	// Access is a checksum of the access that a backup of the state has. It is empty if there is none.
	Access string `json:",omitempty"`
	// Final means that a user has accepted that no backups follow this one.
	Final bool `json:",omitempty"`

	// Sizes has the bytes of each volume by name, without SQLite's logs. It may be nil.
	Sizes map[string]int64 `json:",omitempty"`
	// Blank means that a dump is a compressed stream without content.
	Blank bool `json:",omitempty"`

	Snapshot string        `json:",omitempty"` // restic's id
	Size     int64         `json:",omitempty"` // bytes in the snapshot
	Added    int64         `json:",omitempty"` // bytes by which the repository has grown
	Pause    time.Duration `json:",omitempty"` // for which the service was frozen
}

// BackupKind says what a Backup does.
type BackupKind string

// Kinds of runs. The last two make no snapshot.
const (
	BackupVolumes BackupKind = "volumes"
	BackupDump    BackupKind = "dump"
	BackupSwarm   BackupKind = "swarm"
	BackupImage   BackupKind = "image"
	BackupCheck   BackupKind = "check"
	BackupPrune   BackupKind = "prune"
)

// BackupState is the state of a run.
type BackupState string

// States.
const (
	BackupPending BackupState = "pending"
	BackupRunning BackupState = "running"
	BackupDone    BackupState = "done"
	BackupFailed  BackupState = "failed"
)

// BackupTime is the layout of the time of a backup, in UTC.
const BackupTime = "2006-01-02 15:04:05 MST"

// Over reports whether the run is done or has failed.
func (b *Backup) Over() bool { return b.State == BackupDone || b.State == BackupFailed }

// Time returns the time of the run: its start, or that of the request while it waits.
func (b *Backup) Time() time.Time {
	if b.Started.IsZero() {
		return b.Requested
	}
	return b.Started
}

// OfService reports whether the run backs up a service.
func (b *Backup) OfService() bool { return b.Kind == BackupVolumes || b.Kind == BackupDump }

// OfSchedule reports whether a run of a service is one of its schedule, or one that counts as such, as a user's does.
func (b *Backup) OfSchedule() bool { return !b.BeforeDeploy && !b.Frequent }

// Stored reports whether the backup has a snapshot in a target, which this swarm has made.
func (b *Backup) Stored() bool { return b.Snapshot != "" && b.Swarm == "" && !b.Local() }

// LocalTarget is the Backup.Target of a local restore point. No target can have this name.
const LocalTarget = "(local)"

// Local reports whether the backup is a restore point on the disk of its node, and so is lost with that.
func (b *Backup) Local() bool { return b.Target == LocalTarget }

// Sources returns the volumes whose data the backup has, as files or as a dump.
func (b *Backup) Sources() []TransferVolume {
	if b.Kind == BackupDump {
		return b.Dumped
	}
	return b.Volumes
}

// HasVolume reports whether the snapshot has the files of a volume. The names are compared only if one of the ids is
// not known.
func (b *Backup) HasVolume(name, id string) bool {
	return slices.ContainsFunc(b.Volumes, func(x TransferVolume) bool {
		if x.ID == "" || id == "" {
			return x.Name == name
		}
		return x.ID == id
	})
}

// maxOwnerLabels limits the bytes of the labels that are stored with each backup and each copy of a volume.
const maxOwnerLabels = 4 << 10

// OwnerLabels returns the labels by which clients may own an object. It omits the labels traefik.… and skep.…, except
// the author, since those of routes may have passwords. If the rest exceeds maxOwnerLabels, only the labels for the
// stack and the author stay, unless their value alone exceeds it.
func OwnerLabels(all map[string]string) map[string]string {
	out, size := map[string]string{}, 0
	for key, value := range all {
		if key == labels.Author || !strings.HasPrefix(key, "traefik.") && !strings.HasPrefix(key, "skep.") {
			out[key], size = value, size+len(key)+len(value)
		}
	}
	for key, value := range out {
		if size > maxOwnerLabels && (key != LabelStack && key != labels.Author || len(value) > maxOwnerLabels) {
			delete(out, key)
		}
	}
	return out
}
