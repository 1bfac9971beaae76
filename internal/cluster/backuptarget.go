package cluster

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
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
	// MinKeep is kept of every series of backups, whatever the labels of services say. If it is nil, Floor has a default.
	MinKeep labels.Retention `json:",omitzero"`
	// TakenOver is when this swarm took the target from another one. It is zero if it never has.
	TakenOver time.Time `json:",omitzero"`
}

// Floor returns the least retention of the target. It is empty if an admin has switched it off.
func (t *BackupTarget) Floor() labels.Retention {
	if t.MinKeep == nil {
		return labels.Retention{"daily": 7}
	}
	return t.MinKeep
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

// TargetRequest is the body of POST /skep/backups/targets.
type TargetRequest struct {
	Name string
	TargetAccess
	Passphrase      string
	Schedule, Check string
	ReadOnly        bool
	MinKeep         string `json:",omitempty"` // for labels.ParseRetention
}

// TargetStatus is a target as the API shows it, without credentials.
type TargetStatus struct {
	Name, URL         string
	Schedule, Check   string
	HostKey           string `json:",omitempty"` // fingerprint
	Default, ReadOnly bool
	MinKeep           string
}
