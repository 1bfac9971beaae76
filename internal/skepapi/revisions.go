package skepapi

import (
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// Submission is the body of POST /skep/stacks/{name}/revisions, which adds a revision or, with DryRun, only plans it. The
// leader carries it out with the rights of the client. Its networks, secrets, configs, images and files must exist.
type Submission struct {
	// Cause is ByHand, ByValues, ByRollback, ByRestart, ByPromotion or ByCopy. The job of a commit leaves it to the leader.
	Cause cluster.Cause
	// Key makes a submission that is repeated return the revision of the first.
	Key    string `json:",omitempty"`
	DryRun bool   `json:",omitempty"`

	// Content is the config with what should run. The leader chooses its number. It is nil for a rollback and a restart,
	// for a dry run of the live revision, and for ByValues, which gives that revision the stored values.
	Content *swarm.ConfigSpec `json:",omitempty"`
	// Templates has the data of those secrets and configs of a dry run that are templates or are empty, by kind and name.
	Templates map[string][]byte `json:",omitempty"`

	// Values is a change that a dry run assumes to be stored.
	Values ValuesChange `json:",omitzero"`

	// Limit is the id of a config whose author's rights also limit the deploy, or "".
	Limit string `json:",omitempty"`

	// BackTo is the revision of a rollback. If it is 0, that is the last one that served and differs from the live one.
	BackTo int `json:",omitempty"`
	// OwnRights applies a limited client's revision without the limits of its author.
	OwnRights bool `json:",omitempty"`
	// Services are those of a restart. Without any, all but the jobs are restarted.
	Services []string `json:",omitempty"`
	// Keep makes a restart move the databases in the containers of Services, or of all, into volumes. It restarts only the
	// services that get these.
	Keep bool `json:",omitempty"`
	// KeepFrom is the beginning of the id of the container that counts if several have a database at one path, or "".
	KeepFrom string `json:",omitempty"`

	// From is the stack whose live revision a promotion runs, or whose data a copy gets. If FromRevision is not 0, a promotion
	// fails unless From still runs that. If Time is not zero, a copy uses the last backups up to then.
	From         string    `json:",omitempty"`
	FromRevision int       `json:",omitempty"`
	Time         time.Time `json:",omitzero"`

	cluster.OrderOptions
	// Accepted are the risks that do not hold the revision.
	Accepted []cluster.Risk `json:",omitempty"`
	// Unchecked are the images about which the client could not ask a registry. The revision names them.
	Unchecked []string `json:",omitempty"`
	// FailedBuild is the service whose image the client could not build, or "". Such a submission is ByHand and has no
	// Content, and its revision has failed from the start.
	FailedBuild string `json:",omitempty"`

	// The manager that receives the request sets Client, and WithWrites if it needs Plan.Writes.
	Client     cluster.Submitter `json:",omitzero"`
	WithWrites bool              `json:",omitempty"`
}

// Plan is the answer to a Submission.
type Plan struct {
	Stack string
	Steps []PlanStep
	// BackTo is the revision to which a rollback returns.
	BackTo int            `json:",omitempty"`
	Risks  []cluster.Risk `json:",omitempty"`
	// Warnings say what a return to an older version leaves as it is, and which migration cannot be undone.
	Warnings []string `json:",omitempty"`
	// Losses say which writes a rollback with data gives up.
	Losses []string `json:",omitempty"`
	// Kept says which databases are moved into volumes.
	Kept []string `json:",omitempty"`
	// From is the live revision of Submission.From. Copied says which volumes get which data, and Closed that the stack is
	// created as an isolated copy.
	From   cluster.RevisionRef `json:",omitzero"`
	Copied []string            `json:",omitempty"`
	Closed bool                `json:",omitempty"`
	// Overwritten lists the changes by hand that the plan undoes, each as "FIELD of SERVICE".
	Overwritten []string `json:",omitempty"`
	// MissingVolumes are the named volumes of the written services that no node has.
	MissingVolumes []string `json:",omitempty"`
	// Refusal says why the swarm would refuse the plan. Only a dry run has one, so that it can also return the risks.
	Refusal string `json:",omitempty"`

	// Settled means that the plan changes nothing, and that the stack serves.
	Settled bool `json:",omitempty"`
	// Revision is nil after a dry run. If nothing had to change, it is the live one.
	Revision *cluster.Revision `json:",omitempty"`
	// Writes has the changes of services, for the authorization plugins of the manager that got the request.
	Writes *Proposal `json:",omitempty"`
}

// Changes reports whether the plan changes an object.
func (p *Plan) Changes() bool {
	return slices.ContainsFunc(p.Steps, func(s PlanStep) bool { return s.Verb != Keep })
}

// PlanStep is an action on one object.
type PlanStep struct {
	Verb    Verb
	Kind    ObjectKind
	Name    string
	ID      string        `json:",omitempty"`
	Version swarm.Version `json:",omitzero"`
	Changes []FieldChange `json:",omitempty"` // of an update
	Why     string        `json:",omitempty"` // explains an action that the changes do not explain
	Warning string        `json:",omitempty"` // a difference between the files and the result
}

// WritesService reports whether the step creates or updates a service.
func (s PlanStep) WritesService() bool {
	return s.Kind == KindService && (s.Verb == Create || s.Verb == Update)
}

// ImageChanges reports whether an update gives its service another image.
func (s PlanStep) ImageChanges() bool {
	return slices.ContainsFunc(s.Changes, func(c FieldChange) bool { return c.Field == "image" })
}

// Warn adds a warning to the step.
func (s *PlanStep) Warn(warning string) { s.Warning = strings.TrimPrefix(s.Warning+"; "+warning, "; ") }

// FieldChange is a changed field, with the name that a Compose file has for it. From and To are for display.
type FieldChange struct{ Field, From, To string }

// ReplacesTasks reports whether the change is about more than the labels and the number of replicas of a service.
func (c FieldChange) ReplacesTasks() bool {
	return c.Field != "replicas" && !strings.HasPrefix(c.Field, "deploy.labels.")
}

// Verb is the action of a step.
type Verb string

// The verbs of a plan.
const (
	Create Verb = "create"
	Update Verb = "update"
	Remove Verb = "remove"
	Keep   Verb = "keep"
)

// ObjectKind is the kind of object that a step changes.
type ObjectKind string

// The kinds of objects in a stack, in the order of their creation.
const (
	KindNetwork ObjectKind = "network"
	KindSecret  ObjectKind = "secret"
	KindConfig  ObjectKind = "config"
	KindService ObjectKind = "service"
)

// History is the answer of GET /skep/stacks/{name}/revisions. With from=N it has only the revisions from N on.
type History struct {
	Revisions cluster.History
	// LiveConfig is the id of the config of the live revision, or "".
	LiveConfig string `json:",omitempty"`
	// LivePhase is the phase of that revision, and Newest the number of the last one, also if Revisions lacks them.
	LivePhase cluster.Phase `json:",omitempty"`
	Newest    int           `json:",omitempty"`
	// Services has the state of the stack's services. It is empty without the parameter from.
	Services []ServiceProgress `json:",omitempty"`
	// Maintenance is nil unless the stack is in maintenance. It also needs the parameter from.
	Maintenance *Maintenance `json:",omitempty"`
	// NoLeader means that the answer is from a manager that has none, so that nothing moves on.
	NoLeader bool `json:",omitempty"`
}

// ServiceProgress says how many tasks of a service have its present spec and serve.
type ServiceProgress struct {
	Name            string
	Serving, Wanted int
	// Ended counts the tasks among Serving that have completed, although the service is no job.
	Ended int  `json:",omitempty"`
	Job   bool `json:",omitempty"`
	// Now is the state of a task that does not run yet, and Why says why tasks are missing.
	Now, Why string `json:",omitempty"`
}

// Serves reports whether all tasks run, or have completed.
func (p ServiceProgress) Serves() bool { return p.Serving >= p.Wanted && p.Why == "" }

// StackStatus is an item of GET /skep/stacks.
type StackStatus struct {
	Name string
	// Newest is the last revision. Live is the number of the one that runs, and LastGood that of the last one that served.
	Newest         cluster.Revision
	Live, LastGood int       `json:",omitempty"`
	Expires        time.Time `json:",omitzero"`
	// Closed means that the stack is an isolated copy, and Temporary that the leader has made it and will remove it.
	Closed, Temporary bool                 `json:",omitempty"`
	RestoreCheck      cluster.RestoreCheck `json:",omitzero"`
	// Maintenance is nil unless the stack is in maintenance.
	Maintenance *Maintenance `json:",omitempty"`
}
