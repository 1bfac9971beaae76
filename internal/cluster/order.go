package cluster

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Order has what the leader needs to carry out a revision, besides what the revision shows.
type Order struct {
	// Key is chosen by the client, so that a submission that is repeated makes no second revision.
	Key    string `json:",omitempty"`
	Client Submitter
	// Rights are those by which the client sees objects. They are nil for all rights.
	Rights *ClientRights `json:",omitempty"`
	// Limit is the id of the config whose author's rights also limit the writes, or "".
	Limit string `json:",omitempty"`
	// Grant is the id of the client's grant, and Credentials is its Grant.Credentials at the start. Other clients have
	// neither.
	Grant       string `json:",omitempty"`
	Credentials []byte `json:",omitempty"`

	OrderOptions
	// Values are filled into the revision's references. FormerValues are those that an undo returns to. They are nil
	// until it writes services.
	Values       BoundValues  `json:",omitzero"`
	FormerValues *BoundValues `json:",omitempty"`
	// OnlyValues means that it changes nothing of its services but the values.
	OnlyValues bool `json:",omitempty"`

	// Only limits an undo, a restart or a change of values to the services with these names.
	Only []string `json:",omitempty"`
	// Culprit is the service whose failure has caused an undo, or "".
	Culprit string `json:",omitempty"`

	// Fallback is the revision to which a failure leads back, or 0.
	Fallback int `json:",omitempty"`
	// Before has the services that this revision changes, and those that the ones it has superseded have changed.
	Before map[string]FormerService `json:",omitempty"`
	// Ailing are the services that it does not change, and that did not serve when it began.
	Ailing []string `json:",omitempty"`
	// Working are the services that it does not change, and whose sites worked when it began.
	Working []string `json:",omitempty"`
	// Overtakes has the services for which it has another spec than the one that waits for a hook. That one is dropped
	// when the hook ends.
	Overtakes []string `json:",omitempty"`
	// Early are the services that it has created before its backups, since the stack had been removed.
	Early []string `json:",omitempty"`
	// Planned means that Revision.Writes is set.
	Planned bool `json:",omitempty"`
	// Schemas are those of the stack's databases before its migration. They are nil until the leader has tried to read
	// them.
	Schemas *Schemas `json:",omitempty"`
	// Cleaned means that what is no longer needed has been removed.
	Cleaned bool `json:",omitempty"`
	// Watched has the services of the watch, by their names. Their requests count from CalmSince on, which is its start,
	// or the last time at which a node was failing.
	Watched   map[string]WatchedService `json:",omitempty"`
	CalmSince time.Time                 `json:",omitzero"`
}

// Schemas describes the structure of the databases of a stack at one time.
type Schemas struct {
	// Servers has the kind of each database server, and Sums the checksum of its schema, by their services.
	Servers, Sums map[string]string `json:",omitempty"`
	// Err says why the schemas are not known. It is empty if they are.
	Err string `json:",omitempty"`
}

// WatchedService is a service at the start of a watch.
type WatchedService struct {
	// Version identifies what its tasks run.
	Version string
	// Baseline has its requests in the hour before the revision.
	Baseline RequestCounts `json:",omitzero"`
}

// OrderOptions are what a client chooses of an Order.
type OrderOptions struct {
	// Prune removes all services and networks that the revision does not have.
	Prune bool `json:",omitempty"`
	// RunJobs makes a rollback or a restart run hooks and jobs. Data makes a rollback restore the data of its revision.
	RunJobs, Data bool `json:",omitempty"`
	// RegistryAuth has encoded credentials by image.
	RegistryAuth map[string]string `json:",omitempty"`
	// If Edit is set, it is the only write.
	Edit *ServiceEdit `json:",omitempty"`
}

// ServiceEdit is the new spec for a version of a service.
type ServiceEdit struct {
	Version swarm.Version
	Spec    swarm.ServiceSpec
}

// FormerService is what an undo and a watch need to know of a service from before a revision.
type FormerService struct {
	// New means that the service did not exist.
	New bool `json:",omitempty"`
	// RegistryAuth has the credentials for Image.
	Image, RegistryAuth string `json:",omitempty"`
	// Volumes are the named volumes that it wrote to.
	Volumes []string `json:",omitempty"`
	// Baseline has its requests in the hour before, and Grade is the gateways.Grade of its site.
	Baseline RequestCounts `json:",omitzero"`
	Grade    int           `json:",omitempty"`
}

// Submitter is the client for which the leader carries out a revision.
type Submitter struct {
	Name   string        `json:",omitempty"` // empty for the daemon's own socket
	Rights *ClientRights `json:",omitempty"` // nil for all rights
}

// JobClient returns the name under which the jobs of a stack use the API. No grant can have it.
func JobClient(stack string) string { return "stack:" + stack }

// NewSite reports whether the service did not exist, and has not taken over the visitors of another.
func (f FormerService) NewSite() bool { return f.New && f.Baseline.Requests == 0 }
