package cluster

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"maps"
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
	// Retired has the other passphrases that may open repositories. It is empty unless a change of Passphrase is unfinished.
	Retired []string `json:",omitempty"`
	// Schedule is that of the swarm's state, and Check that of checks. Check may be empty.
	Schedule, Check string
	// ReadOnly means that the swarm only restores from it.
	ReadOnly bool `json:",omitempty"`
	// Displaced means that it is ReadOnly because another swarm owns it, and not because a user has asked for that.
	Displaced bool `json:",omitempty"`
	// Owner is the last mark that the swarm has found in the target, or has decided to write there.
	Owner OwnerMark `json:",omitzero"`
	// MinKeep is kept of every series of backups, whatever the labels of services say. If it is nil, Floor has a default.
	MinKeep labels.Retention `json:",omitzero"`
	// TakenOver is when this swarm took the target from another one. It is zero if it never has.
	TakenOver time.Time `json:",omitzero"`
}

// OwnerMark names the swarm that may write to a target. Of the marks in a target, the one with the highest Serial counts.
// Serial is 0 if no swarm has claimed the target.
type OwnerMark struct {
	Serial  int
	Token   string // Cluster.BackupToken
	Manager string // host name of a manager of that swarm; may be empty
	Since   time.Time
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

var plainName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)

// RepositoryOf returns the path of the repository for a service: that of its stack, or one of its own.
func RepositoryOf(service string, serviceLabels map[string]string) string {
	stack := serviceLabels[LabelStack]
	switch {
	case stack == "":
		return "services/" + service
	case len(stack) > 201 || !plainName.MatchString(stack): // the label may have any text
		sum := sha256.Sum256([]byte(stack))
		return "stacks/_" + hex.EncodeToString(sum[:16])
	}
	return "stacks/" + stack
}

// BecomeCopy makes the swarm a restored copy of itself, which needs a BackupToken of its own.
func (c *Cluster) BecomeCopy(now time.Time) {
	c.RestoredAt = now.UTC()
	if c.BackupToken != "" {
		ancestors := map[string]time.Time{c.BackupToken: now.UTC()}
		maps.Copy(ancestors, c.Ancestors)
		c.BackupToken, c.Ancestors = "", ancestors
	}
}

// Wrote reports whether a snapshot with the swarm's id is part of its history, and not of that of a restored copy, which
// has the same ids. token is the BackupToken of its writer, and is empty if that had none.
func (c *Cluster) Wrote(token string, at time.Time) bool {
	return token == "" || token == c.BackupToken || !at.After(c.Ancestors[token])
}
