package cluster

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// BackupTarget is a place for backups. It has one restic repository for the swarm's state, and one for each stack.
type BackupTarget struct {
	ID string
	Meta
	Name string
	TargetAccess
	// Passphrase opens all repositories. Only managers have it.
	Passphrase string
	// Secret is derived from Passphrase. The passwords that nodes get are derived from it.
	Secret []byte
	// Schedule is that of the swarm's state, and Check that of checks. Check may be empty.
	Schedule, Check string
	// ReadOnly means that the swarm only restores from it, since another swarm writes to it.
	ReadOnly bool `json:",omitempty"`
}

// TargetAccess is the address of a target, with its credentials.
type TargetAccess struct {
	// URL is s3:ENDPOINT/BUCKET[/PREFIX], sftp://USER@HOST[:PORT]/PATH or an absolute path.
	URL                  string
	AccessKey, SecretKey string `json:",omitempty"`
	Region               string `json:",omitempty"`
	CACert               string `json:",omitempty"` // PEM
	SSHKey               string `json:",omitempty"`
	HostKey              string `json:",omitempty"` // TYPE BASE64, as in authorized_keys
}

// Repository is all that restic needs to open one repository of a target.
type Repository struct {
	TargetAccess
	Path     string // below URL
	Password string
	KeyID    string `json:",omitempty"` // of the key that Password opens; it saves trying the others
}

// SwarmRepository is the path of the repository with the swarm's state and the images.
const SwarmRepository = "swarm"

// Repository returns a repository of the target. Its password opens no other.
func (t *BackupTarget) Repository(path string) Repository {
	if path == SwarmRepository {
		return Repository{TargetAccess: t.TargetAccess, Path: path, Password: t.Passphrase}
	}
	mac := hmac.New(sha256.New, t.Secret)
	mac.Write([]byte(path))
	return Repository{TargetAccess: t.TargetAccess, Path: path, Password: hex.EncodeToString(mac.Sum(nil))}
}

var plainName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,200}$`)

// RepositoryOf returns the path of the repository for a service: that of its stack, or one of its own.
func RepositoryOf(service string, serviceLabels map[string]string) string {
	stack := serviceLabels[LabelStack]
	switch {
	case stack == "":
		return "services/" + service
	case !plainName.MatchString(stack): // the label may have any text
		sum := sha256.Sum256([]byte(stack))
		return "stacks/_" + hex.EncodeToString(sum[:16])
	}
	return "stacks/" + stack
}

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
	// Slot tells the backups of one service apart: the number of the replica, or the host name for a global service.
	Slot    string           `json:",omitempty"`
	NodeID  string           `json:",omitempty"`
	Node    string           `json:",omitempty"` // host name
	Volumes []TransferVolume `json:",omitempty"`
	Image   string           `json:",omitempty"` // name, for BackupImage
	ImageID string           `json:",omitempty"`
	Percent int              `json:",omitempty"` // of the data that a check reads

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

// Recovery is the state of `skep backup restore --all`. No task is placed and no backup is made until it ends.
type Recovery struct {
	Target string // name
	// Nodes are those that the swarm had.
	Nodes []FormerNode
	// Started means that the user waits for no more nodes.
	Started bool   `json:",omitempty"`
	Err     string `json:",omitempty"`
}

// FormerNode is a node of a swarm that was lost. A new node with its host name gets its labels and its volumes.
type FormerNode struct {
	Hostname string
	Manager  bool              `json:",omitempty"`
	Labels   map[string]string `json:",omitempty"`
}

// TargetRequest is the body of POST /skep/backups/targets.
type TargetRequest struct {
	Name string
	TargetAccess
	Passphrase      string
	Schedule, Check string
	ReadOnly        bool
}

// TargetStatus is a target as the API shows it, without credentials.
type TargetStatus struct {
	Name, URL         string
	Schedule, Check   string
	HostKey           string `json:",omitempty"` // fingerprint
	Default, ReadOnly bool
}

// RestoreRequest is the body of POST /skep/backups/{id}/restore.
type RestoreRequest struct {
	Node   string `json:",omitempty"` // name or id; by default the node that has the volumes, if it is up
	Volume string `json:",omitempty"` // only this one
	As     string `json:",omitempty"` // the name of a new volume
}

// RecoveryRequest is the body of POST /skep/recovery.
type RecoveryRequest struct {
	TargetAccess
	Passphrase string
	Snapshot   string `json:",omitempty"` // of the state; by default the newest
	ReadOnly   bool   `json:",omitempty"` // of all targets afterwards
	DryRun     bool   `json:",omitempty"`

	ListenAddr, AdvertiseAddr, DataPathAddr string
}

// RecoveryPlan says what `skep backup restore --all` brings back.
type RecoveryPlan struct {
	Snapshot string    `json:",omitempty"`
	Made     time.Time `json:",omitzero"`
	Recovery
	Stacks                     []string
	Services, Secrets, Configs int
	Images                     []string
	// Backups has the newest backup of each replica, and Lost the volumes and images that are in none.
	Backups []Backup
	Lost    []string
}
