package cluster

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Submission is the body of POST /skep/stacks/{name}/deploy. The leader stores the revision, unless it equals the
// newest one, and carries it out with the rights of the client. Its secrets, configs, images and files must exist.
type Submission struct {
	Revision swarm.ConfigSpec // the leader chooses its number
	DeployOptions
	// Risks are those to data that no user has accepted. They are a problem of the stack until one does.
	Risks []DeployRisk `json:",omitempty"`
	// Client is set by the manager that receives the request.
	Client Submitter `json:",omitzero"`
}

// DeployOptions say how a revision is carried out.
type DeployOptions struct {
	Prune bool `json:",omitempty"`
	// BackTo is the number of the revision to which a rollback returns, or 0.
	BackTo int `json:",omitempty"`
	// RunJobs makes a rollback run hooks and jobs. Data makes it restore the backups from the end of BackTo.
	RunJobs, Data bool `json:",omitempty"`
	// Limit is the id of a revision whose author's rights also limit the deploy, or "".
	Limit string `json:",omitempty"`
	// RegistryAuth has encoded credentials by image.
	RegistryAuth map[string]string `json:",omitempty"`
	// If Edit is set, it is the only write of the deploy.
	Edit *ServiceEdit `json:",omitempty"`
}

// ServiceEdit is the new spec for a version of a service.
type ServiceEdit struct {
	Version swarm.Version
	Spec    swarm.ServiceSpec
}

// Submitter is the client for which the leader carries out a revision.
type Submitter struct {
	Name   string        `json:",omitempty"` // empty for the daemon's own socket
	Rights *ClientRights `json:",omitempty"` // nil for all rights
}

// JobClient returns the name under which the jobs of a stack use the API. No grant can have it.
func JobClient(stack string) string { return "stack:" + stack }

// DeployOrder is a submission that the leader has yet to write completely.
type DeployOrder struct {
	DeployOptions
	// Started equals Deploy.Started of the order's deploy.
	Started time.Time
	// New means that the revision was stored for this deploy.
	New bool `json:",omitempty"`
	// Older means that a later version has run since, so that the rules of a rollback apply.
	Older bool `json:",omitempty"`
}

// DeployProgress is what has been decided and done to carry out a revision. A new leader continues from it.
type DeployProgress struct {
	// Planned means that Writes is set, and Written that all of them are done.
	Planned, Written bool           `json:",omitempty"`
	Writes           []ServiceWrite `json:",omitempty"`
	// Skipped are the jobs that a rollback does not run.
	Skipped []string `json:",omitempty"`
	// Migrates means that the deploy runs a hook or a job, or changes the image of a database.
	Migrates bool `json:",omitempty"`
	// Backups has the ids of the backups that were complete before the migration. BackedUp means that no more are awaited.
	Backups  []string `json:",omitempty"`
	BackedUp bool     `json:",omitempty"`
	// Restores are those of a rollback with data.
	Restores []DeployRestore `json:",omitempty"`
	// Waits says what the deploy waits for. It is empty if that is nothing, or only the start of services.
	Waits string `json:",omitempty"`
	// Removed has the kind and name of each network, secret and config that it has removed.
	Removed  []string `json:",omitempty"`
	Warnings []string `json:",omitempty"`
}

// ServiceWrite is the creation, update or removal of a service in a deploy.
type ServiceWrite struct {
	Verb, Name string
	ID         string `json:",omitempty"`
	// ForceUpdate is the value that the service gets. It shows whether a write without other changes has arrived.
	ForceUpdate uint64 `json:",omitempty"`
	Done        bool   `json:",omitempty"`
}

// DeployRestore is the restore of one backup. Transfer is empty until it has begun.
type DeployRestore struct {
	Backup   string
	Transfer string `json:",omitempty"`
	Ended    bool   `json:",omitempty"`
	Err      string `json:",omitempty"`
}

// DeployRisk is something that a deploy would take away. Code and Subject identify it.
type DeployRisk struct {
	Code    RiskCode
	Subject string // VOLUME:PATH, or the name of an anonymous volume, a host, a service or a variable
	Service string `json:",omitempty"`
	Text    string
	Remedy  string `json:",omitempty"`
}

// RiskCode is the kind of a DeployRisk.
type RiskCode string

// The codes.
const (
	DataSwapped     RiskCode = "data-swapped" // for an empty volume
	DataUnmounted   RiskCode = "data-unmounted"
	DataOfOther     RiskCode = "data-of-other" // of another stack or project
	HostNameRemoved RiskCode = "host-name-removed"
	LoginRemoved    RiskCode = "login-removed"
	BackupsRemoved  RiskCode = "backups-removed"
	VariableBlank   RiskCode = "variable-blank"
	VariableEmptied RiskCode = "variable-emptied" // a service had a value for it
)

// OfData reports whether the deploy would swap or unmount a kept volume of the stack. DataOfOther does not count.
func (r DeployRisk) OfData() bool { return r.Code == DataSwapped || r.Code == DataUnmounted }

// Is reports whether r and other are the same risk, whatever their texts say, so that accepting one accepts the other.
func (r DeployRisk) Is(other DeployRisk) bool {
	return r.Code == other.Code && r.Subject == other.Subject
}

func (r DeployRisk) String() string {
	if r.Remedy == "" {
		return r.Text
	}
	return r.Text + ". " + r.Remedy
}
