package cluster

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Stack is the managers' record of a stack that `skep stack` deploys. It exists as long as the stack has a revision or
// is Configured.
type Stack struct {
	Name string
	Meta
	// Deploys has the last deploy of each revision, the newest last.
	Deploys []Deploy
	// Open is what managers need to judge the last of Deploys. It is nil once that has served or failed.
	Open *OpenDeploy `json:",omitempty"`
	// Risks are those of Submission.Risks that still hold.
	Risks []DeployRisk `json:",omitempty"`
	// Seal is nil unless the stack is sealed.
	Seal *Seal `json:",omitempty"`
	// Images are those that a sealed stack has built or may pull, by their digests, and those that it ran when it was
	// sealed. These are full references if they had no digest.
	Images []string `json:",omitempty"`

	Values, PreviewValues StackValues `json:",omitzero"`
	// AgeKey and PreviewAgeKey are set when the stack first follows git. They stay, since files are encrypted for them.
	AgeKey, PreviewAgeKey string `json:",omitempty"`
	// At most one of Follow and Preview is set.
	Follow  *StackFollow  `json:",omitempty"`
	Preview *StackPreview `json:",omitempty"`
	// Head is the commit that the stack's branch had at the last poll. If it is empty, the next poll treats the branch's
	// commit as new.
	Head string   `json:",omitempty"`
	Runs []GitRun `json:",omitempty"` // the newest last
	// Expires is when the stack is removed with its volumes. If it is zero, the stack stays.
	Expires time.Time `json:",omitzero"`
	// Removing means that this removal, or that of a preview, has begun. RemovalErr is the error of its last attempt.
	Removing   bool   `json:",omitempty"`
	RemovalErr string `json:",omitempty"`
}

// Configured reports whether the record has settings that outlive the stack's services.
func (s *Stack) Configured() bool {
	return s.Seal != nil || s.AgeKey != "" || !s.Expires.IsZero() || !s.Values.IsZero() || !s.PreviewValues.IsZero()
}

// Outcome says how far a deploy is, or how it ended.
type Outcome string

// The outcomes.
const (
	OutcomeDeploying  Outcome = "deploying"
	OutcomeWatching   Outcome = "watching" // it serves, and its requests are compared with those before it
	OutcomeServed     Outcome = "served"
	OutcomeFailed     Outcome = "failed"
	OutcomeUnfinished Outcome = "unfinished" // its client stopped before it had written all services
	OutcomeSuperseded Outcome = "superseded" // the stack was changed again before the deploy was judged
)

// Pending reports whether managers are still judging the deploy.
func (o Outcome) Pending() bool { return o == OutcomeDeploying || o == OutcomeWatching }

// RevisionOutcome returns the outcome in the labels of a revision's config: OutcomeFailed, OutcomeUnfinished or, without
// the label, OutcomeServed.
func RevisionOutcome(configLabels map[string]string) Outcome {
	return cmp.Or(Outcome(labels.Parse(configLabels).StackOutcome), OutcomeServed)
}

// SetRevisionOutcome writes one of the outcomes that RevisionOutcome returns to the labels of a revision's config.
func SetRevisionOutcome(configLabels map[string]string, o Outcome) {
	if o == OutcomeServed {
		delete(configLabels, labels.StackOutcome)
	} else {
		configLabels[labels.StackOutcome] = string(o)
	}
}

// Deploy is an attempt to make a revision of a stack serve.
type Deploy struct {
	Revision int
	ConfigID string // of the config that stores the revision
	Outcome  Outcome
	// Reason says why the deploy failed, what it waits for, or what its watch found. It may have several lines.
	Reason string `json:",omitempty"`
	// Service is the name of the service whose tasks Reason is about, and TaskID is one of them.
	Service, TaskID string    `json:",omitempty"`
	Started, Ended  time.Time `json:",omitzero"`
	// RolledBackTo is the revision that managers restored after the failure, as the next revision. It is 0 if they did not.
	RolledBackTo int `json:",omitempty"`
	// Refused means that it failed because the swarm refused a write.
	Refused bool `json:",omitempty"`
	// RegistryOutage means that it failed because a registry did not answer, so that it may succeed later.
	RegistryOutage bool `json:",omitempty"`

	Author string `json:",omitempty"` // see Submitter.Name
	// Commit is the commit of the followed repository from which the revision was made, or "".
	Commit string `json:",omitempty"`
	BackTo int    `json:",omitempty"` // see DeployOptions
	Older  bool   `json:",omitempty"` // see DeployOrder
	// Crashes names the tasks that failed on its way, one for each service.
	Crashes []string `json:",omitempty"`
	// Progress is zero if a client has written the services. Earlier deploys keep only what is about data.
	Progress DeployProgress `json:",omitzero"`
}

// OpenDeploy is the state of a deploy that a new leader needs.
type OpenDeploy struct {
	Services, Changed []string      // see DeployReport
	Rights            *ClientRights `json:",omitempty"` // of the client; nil for all rights
	Client            Submitter     `json:",omitzero"`
	// Grant is the id of the client's grant, and GrantRights are its rights at the start. Other clients have neither.
	Grant       string       `json:",omitempty"`
	GrantRights ClientRights `json:",omitzero"`
	// Order is nil unless the leader is writing the services.
	Order *DeployOrder `json:",omitempty"`
	// Run is the id of the GitRun that has begun the deploy, or "".
	Run string `json:",omitempty"`
	// Renewed is when the client last reported that it is writing services. It is zero once it has written all.
	Renewed time.Time `json:",omitzero"`
	// Blocked is the reason of DeployBlocked, if the client has reported that.
	Blocked string `json:",omitempty"`
	// Before has the services as they were before the deploy, by name. It is not nil, even if empty, exactly when a
	// failure of the deploy should be rolled back.
	Before map[string]FormerService `json:",omitzero"`
	// Fallback is the revision to which a failure leads back. It is 0 if none has served.
	Fallback int `json:",omitempty"`
}

// FormerService is a service before a watched deploy. If Spec is nil, the service did not exist.
type FormerService struct {
	Spec         *swarm.ServiceSpec `json:",omitempty"`
	RegistryAuth string             `json:",omitempty"`
	Baseline     RequestCounts      // in the hour before the deploy
}

// Last returns the newest deploy, or a zero one. s may be nil.
func (s *Stack) Last() Deploy {
	if s == nil || len(s.Deploys) == 0 {
		return Deploy{}
	}
	return s.Deploys[len(s.Deploys)-1]
}

// DeployOf returns the last deploy of a revision, or a zero one.
func (s *Stack) DeployOf(revision int) Deploy {
	if at := slices.IndexFunc(s.Deploys, func(d Deploy) bool { return d.Revision == revision }); at >= 0 {
		return s.Deploys[at]
	}
	return Deploy{}
}

// Failure returns the newest deploy if it failed or is unfinished, or else the one that it has rolled back. s may be nil.
func (s *Stack) Failure() (d Deploy, found bool) {
	if d = s.Last(); d.Outcome == OutcomeFailed || d.Outcome == OutcomeUnfinished {
		return d, true
	}
	if s == nil {
		return d, false
	}
	// A rollback starts at the moment of the failure, unlike a later deploy of its revision.
	at := slices.IndexFunc(s.Deploys, func(x Deploy) bool { return x.RolledBackTo != 0 && x.Ended.Equal(d.Started) })
	if at < 0 {
		return d, false
	}
	return s.Deploys[at], true
}

// StackStatus is an item of GET /skep/stacks.
type StackStatus struct {
	Name     string
	Deploy                // of the current revision
	LastGood int          // the newest revision that served, or 0
	History  []Deploy     // of all revisions, the current one last
	Expires  time.Time    `json:",omitzero"`
	Risks    []DeployRisk `json:",omitempty"` // see Stack
}

// DeployStep is what the client of a deploy reports.
type DeployStep string

// The steps.
const (
	DeployBegin   DeployStep = "begin"   // before it writes the first service
	DeployRenew   DeployStep = "renew"   // several times in each DeployLease
	DeployApplied DeployStep = "applied" // it has written all services
	DeployBlocked DeployStep = "blocked" // it cannot write a service, because a dependency does not start
)

// DeployLease is the time without a report after which a deploy that is not applied counts as unfinished.
const DeployLease = time.Minute

// DeployReport is the body of POST /skep/revisions/{id}/deploy.
type DeployReport struct {
	Step DeployStep
	// Services must serve, and Changed are created, updated or removed. Both have names, and belong to DeployBegin.
	Services, Changed []string `json:",omitempty"`
	// Watch means that the label skep.update.watch applies to this deploy.
	Watch  bool   `json:",omitempty"`
	Reason string `json:",omitempty"` // of DeployBlocked
}

// RevisionName returns the name of the config that stores a revision.
func RevisionName(stack string, number int) string {
	const maxName = 64
	end := ".revision." + strconv.Itoa(number)
	return stack[:min(len(stack), maxName-len(end))] + end
}

// StackCall is a client's request about a stack. Rights is nil unless the client is limited.
type StackCall[T any] struct {
	Stack  string
	Rights *ClientRights
	Client string `json:",omitempty"` // the name of a limited client
	Body   T
}

// HasStack reports whether rights are for all of a stack. If r is nil, they are.
func (r *ClientRights) HasStack(name string) bool {
	return r == nil || r.Owns(map[string]string{LabelStack: name})
}
