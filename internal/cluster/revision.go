package cluster

import (
	"cmp"
	"slices"
	"strconv"
	"time"
)

// Revision is one attempt to change a stack. Its phase only moves forward, except for the hold after a failed backup.
type Revision struct {
	Meta
	Stack  string
	Number int

	Cause Cause
	// Who is the client that has asked for it. It is empty for a push and for an undo.
	Who string `json:",omitempty"`
	// BackTo is the revision to which a rollback or an undo returns, and RollsBack the one whose failure has caused an undo.
	BackTo, RollsBack int `json:",omitempty"`
	// Commit is the commit of the followed repository that should run.
	Commit Commit `json:",omitzero"`
	// Promotes is the revision of another stack that it runs, and PromotedTo has the last of those that run this one.
	Promotes   RevisionRef   `json:",omitzero"`
	PromotedTo []RevisionRef `json:",omitempty"`
	// Values has the names of the stored values that it changes.
	Values []string `json:",omitempty"`

	// ConfigID is the config with what should run, which several revisions may share. It is empty until a commit is
	// built. The config is removed long before the revision.
	ConfigID string `json:",omitempty"`
	// Labels are those by which limited clients own the revision. If they are nil, it belongs to the clients of its stack.
	Labels map[string]string `json:",omitempty"`
	// Trusted means that the rights of the config's author do not limit it.
	Trusted bool `json:",omitempty"`
	// Older means that a later version may have migrated the data, so that no hook and no job runs.
	Older bool `json:",omitempty"`
	// Changes names the services and fields that it changes, without their values.
	Changes string `json:",omitempty"`

	Phase Phase
	// Steps has the phases so far with their times, Phase last.
	Steps []PhaseStep
	// Waits says what it waits for. It is empty if that is nothing, or only the start of tasks.
	Waits   string   `json:",omitempty"`
	Failure *Failure `json:",omitempty"`
	// RolledBackBy is the number of its undo, or 0.
	RolledBackBy int `json:",omitempty"`

	// Blocked has the risks for which it is or was held, and Accepted those that a user has accepted.
	Blocked, Accepted []Risk `json:",omitempty"`

	// Migrates means that it runs a hook or a job, or changes the image of a database.
	Migrates bool `json:",omitempty"`
	// RestorePoints are the backups from before its migration. If it has none, the migration cannot be undone.
	RestorePoints []RestorePoint `json:",omitempty"`
	// Restores are those of a rollback with data.
	Restores []Restore `json:",omitempty"`
	// Copy is nil unless it gives the stack the data of another.
	Copy *DataCopy `json:",omitempty"`

	// Applied means that it has begun to write services, so that it runs until another revision does.
	Applied bool           `json:",omitempty"`
	Writes  []ServiceWrite `json:",omitempty"`
	// Skipped are the jobs that it does not run. Removed has the kind and name of the other objects that it has removed.
	Skipped, Removed []string `json:",omitempty"`
	// Warnings are about its plan. Remarks say what its watch has found, if that is no failure.
	Warnings, Remarks []string `json:",omitempty"`

	// Unanswered says what its sites have answered in place of a page, if that was no failure.
	Unanswered []string `json:",omitempty"`
	// SiteDown means that one of these answers is a server error. The site was no better before.
	SiteDown bool `json:",omitempty"`
	// Awaited means that its files ask for a watch, so that a command waits for the end of that.
	Awaited bool `json:",omitempty"`

	// Build is nil unless a job makes the revision from a commit.
	Build *Build `json:",omitempty"`
	// Order is what the leader needs to carry it out. It is nil before a commit is built and after the end, and clients
	// never get it.
	Order *Order `json:",omitempty"`
}

// Cause says why there is a revision.
type Cause string

// The causes.
const (
	ByHand         Cause = "hand"
	ByCommit       Cause = "commit"
	ByValues       Cause = "values"
	ByRestart      Cause = "restart"
	ByRollback     Cause = "rollback"
	ByPromotion    Cause = "promotion"
	ByCopy         Cause = "copy"          // makes an isolated copy; the copy into an existing stack is a restart
	ByAutoRollback Cause = "auto-rollback" // the leader's rollback of a revision that has failed
)

// Root is the Who of a client of the daemon's own socket.
const Root = "root"

// Commit is a commit of a followed repository.
type Commit struct {
	ID, Branch string
	// Ref is the tag or commit that was asked for. If it is empty, ID was the head of Branch.
	Ref string `json:",omitempty"`
	// Author and Subject are empty until the commit is cloned.
	Author, Subject string `json:",omitempty"`
}

// Phase says how far a revision is, or how it has ended.
type Phase string

// The phases, in their order. A revision skips those that it does not need, and ends in one of the last three.
const (
	Queued     Phase = "queued"
	Building   Phase = "building"
	Blocked    Phase = "blocked"
	Waiting    Phase = "waiting" // for a migration of an earlier revision
	BackingUp  Phase = "backing-up"
	Preparing  Phase = "preparing" // the data that it copies; see DataCopy.Via
	Fetching   Phase = "fetching"  // the backups that it restores, or that data
	Restoring  Phase = "restoring" // its services are stopped, so it cannot be cancelled or replaced
	Migrating  Phase = "migrating"
	Starting   Phase = "starting"
	Checking   Phase = "checking"
	Monitoring Phase = "monitoring" // it serves, and may yet be undone
	Served     Phase = "served"
	Failed     Phase = "failed"
	Superseded Phase = "superseded" // a newer revision has arrived before it served
)

// Ended reports whether a phase is the last one of a revision.
func (p Phase) Ended() bool { return p == Served || p == Failed || p == Superseded }

// Serves reports whether a revision in this phase has passed its checks, and has not failed since.
func (p Phase) Serves() bool { return p == Monitoring || p == Served }

// Unbuilt reports whether a revision in this phase is a commit whose job has yet to submit it.
func (p Phase) Unbuilt() bool { return p == Queued || p == Building }

// UnderWay reports whether the leader is carrying out a revision in this phase, which does not serve yet.
func (p Phase) UnderWay() bool {
	return p != "" && !p.Unbuilt() && p != Blocked && !p.Serves() && !p.Ended()
}

// PhaseStep is the start of a phase.
type PhaseStep struct {
	Phase Phase
	At    time.Time
}

// Failure says why a revision has failed.
type Failure struct {
	Code FailureCode
	// Service and TaskID name what has failed. Each may be empty.
	Service, TaskID string `json:",omitempty"`
	// Detail is what skep has observed. It has nothing that a task has printed.
	Detail string `json:",omitempty"`
	// Output is the end of what the task, its health check or its hook has printed. Only the role logs gets it.
	Output string `json:",omitempty"`
	// Stays says why the revision was not undone. It is empty if it was, or if it has changed no service.
	Stays StayReason `json:",omitempty"`
}

// FailureCode is the kind of a Failure.
type FailureCode string

// The codes.
const (
	FailedBuild       FailureCode = "build"       // a commit cannot be read, or an image cannot be built
	FailedUnreachable FailureCode = "unreachable" // the repository or a registry has not answered, so a commit is tried again
	FailedRefused     FailureCode = "refused"     // the swarm has refused a write
	FailedAccess      FailureCode = "access-ended"
	FailedCancelled   FailureCode = "cancelled"
	FailedInterrupted FailureCode = "interrupted" // a user has removed a service, or the swarm was restored or upgraded
	FailedRestore     FailureCode = "restore"
	FailedNoRoom      FailureCode = "no-room"   // a disk lacks the space for a copy
	FailedCleaning    FailureCode = "cleaning"  // so the copy was not used
	FailedMigration   FailureCode = "migration" // a hook or a job
	FailedStart       FailureCode = "start"
	FailedCheck       FailureCode = "check"
	FailedTimeout     FailureCode = "timeout"
	FailedRegression  FailureCode = "regression"
)

// StayReason says why a failed revision was not undone.
type StayReason string

// The reasons.
const (
	StaysFirst      StayReason = "first"          // no earlier revision has served
	StaysAsked      StayReason = "failure-action" // the files say so
	StaysMigrated   StayReason = "migrated"       // it has served after a migration
	StaysNewVolume  StayReason = "new-volume"     // it has served with one
	StaysFewClients StayReason = "few-clients"    // one or two clients have got the errors, and may have provoked them
	StaysEarlier    StayReason = "earlier"        // a service that it has not changed had failed before
	StaysByUser     StayReason = "user"           // a user is at work
	StaysRollback   StayReason = "rollback"       // it is a rollback or a restart itself
)

// ServiceWrite is the creation, update or removal of a service in a revision.
type ServiceWrite struct {
	Verb, Name string
	ID         string `json:",omitempty"`
	// ForceUpdate is the value that the service gets. It shows whether a write without other changes has arrived.
	ForceUpdate uint64 `json:",omitempty"`
	// Migrates means that it runs a hook or a job, or changes the image of a database.
	Migrates bool `json:",omitempty"`
	Done     bool `json:",omitempty"`
	// Upgrade is zero unless the write gives PostgreSQL another major version.
	Upgrade Upgrade `json:",omitzero"`
}

// Upgrade is the copy of a database into another major version. It comes before all writes of its revision.
type Upgrade struct {
	From, To int
	Stage    UpgradeStage
	// Job is the id of the one-off command of Stage. It is empty until that has been created.
	Job string `json:",omitempty"`
}

// UpgradeStage says how far an Upgrade is.
type UpgradeStage string

// The stages, in their order. The database runs only during the first.
const (
	UpgradeCheck  UpgradeStage = "check"
	UpgradeDump   UpgradeStage = "dump"
	UpgradeLoad   UpgradeStage = "load"
	UpgradeLoaded UpgradeStage = "loaded"
)

// Active reports whether there is an upgrade that has a stage left.
func (u Upgrade) Active() bool { return u.Stage != "" && u.Stage != UpgradeLoaded }

// RestorePoint has the backups of one service from before a migration.
type RestorePoint struct {
	Service string
	// Local means that the copies stay on the node, since the service has no target. The migration does not depend on them.
	Local bool `json:",omitempty"`
	// Backups has their ids. They may still be running or may have failed, unless Done is set.
	Backups []string `json:",omitempty"`
	Done    bool     `json:",omitempty"`
	// Err is the error of the last attempt, and Tried its start.
	Err   string    `json:",omitempty"`
	Tried time.Time `json:",omitzero"`
}

// Restore is the restore of one backup. Transfer is empty until it has begun.
type Restore struct {
	Backup   string
	Transfer string `json:",omitempty"`
	Done     bool   `json:",omitempty"`
}

// Build is the state of the job that clones, builds and submits a commit.
type Build struct {
	// ID names the job and its RunLog.
	ID       string
	Attempts int `json:",omitempty"` // each new leader begins it again
	// Rebuild means that a user has asked for all images to be built again, on their newest base images.
	Rebuild bool `json:",omitempty"`
	// Ended means that the job is over, and that its log is stored.
	Ended bool `json:",omitempty"`
	// Retries counts the revisions of this commit before it that have failed with FailedUnreachable.
	Retries int `json:",omitempty"`
	// Obstacles are the parts of the failure, if a setting would remove at least one of them.
	Obstacles []Obstacle `json:",omitempty"`
	// Reported is the last state that was sent to the forge, and StatusErr says why that failed.
	Reported  string `json:",omitempty"`
	StatusErr string `json:",omitempty"`
}

// RevisionID returns the id of a revision in the store.
func RevisionID(stack string, number int) string { return stack + "/" + strconv.Itoa(number) }

// Enter begins a phase, unless the revision is in it. It changes nothing that a copy of the revision shares.
func (r *Revision) Enter(phase Phase, now time.Time) {
	if r.Phase == phase {
		return
	}

	r.Phase, r.Waits = phase, ""
	r.Steps = append(slices.Clip(r.Steps), PhaseStep{phase, now.UTC()})
	if phase.Ended() {
		r.Order = nil
	}
}

// Fail ends the revision with a failure.
func (r *Revision) Fail(f Failure, now time.Time) {
	r.Failure = &f
	r.Enter(Failed, now)
}

// FailedWith reports whether the revision has failed with a code.
func (r *Revision) FailedWith(code FailureCode) bool {
	return r.Failure != nil && r.Failure.Code == code
}

// FailedToBuildByHand reports whether the revision only records a deploy by hand whose build has failed. It has changed
// nothing, and takes the place of no other revision.
func (r *Revision) FailedToBuildByHand() bool { return r.Cause == ByHand && r.FailedWith(FailedBuild) }

// Entered returns when the revision last began a phase, or the zero time.
func (r *Revision) Entered(phase Phase) time.Time {
	for _, step := range slices.Backward(r.Steps) {
		if step.Phase == phase {
			return step.At
		}
	}

	return time.Time{}
}

// Began returns when the revision was asked for. It is zero for the zero revision.
func (r *Revision) Began() time.Time {
	if len(r.Steps) == 0 {
		return time.Time{}
	}

	return r.Steps[0].At
}

// Started returns when the leader began to carry out the revision, which is after its build and its hold.
func (r *Revision) Started() time.Time { return cmp.Or(r.Entered(Waiting), r.Began()) }

// Settled returns when the revision began to serve or, if it has failed or was superseded, when it did. Before that it
// returns the zero time.
func (r *Revision) Settled() time.Time {
	if r.Phase.Serves() {
		return cmp.Or(r.Entered(Monitoring), r.Entered(Served))
	}
	if r.Phase.Ended() {
		return r.Entered(r.Phase)
	}

	return time.Time{}
}

// HasServed reports whether the revision has passed its checks, whatever its watch has found.
func (r *Revision) HasServed() bool { return r.Phase.Serves() || !r.Entered(Monitoring).IsZero() }

// MigrationBegan reports whether the revision may have changed data. One from before 1.4 does not say which writes migrate.
func (r *Revision) MigrationBegan() bool {
	planned := slices.ContainsFunc(r.Writes, func(w ServiceWrite) bool { return w.Migrates })
	written := slices.ContainsFunc(r.Writes, func(w ServiceWrite) bool { return w.Migrates && w.Done })

	return r.Migrates && r.Applied && (written || !planned)
}

// BackedUp reports whether the revision has made a restore point for its migration.
func (r *Revision) BackedUp() bool {
	return slices.ContainsFunc(r.RestorePoints, func(p RestorePoint) bool { return p.Done })
}

// Restored reports whether the revision has brought back the data of BackTo.
func (r *Revision) Restored() bool {
	return len(r.Restores) > 0 && !slices.ContainsFunc(r.Restores, func(x Restore) bool { return !x.Done })
}

// Swaps returns the restores of a rollback with data or of a copy. The caller may change them.
func (r *Revision) Swaps() []Restore {
	if r.Copy != nil {
		return r.Copy.Restores
	}

	return r.Restores
}

// OwnedBy reports whether a client may see the revision. rights is nil for all rights.
func (r *Revision) OwnedBy(rights *ClientRights) bool {
	return rights.HasStack(r.Stack) || r.Labels != nil && rights.Owns(r.Labels)
}

// RevisionName returns the name of the config in which a revision stores what should run.
func RevisionName(stack string, number int) string {
	const maxName = 64
	end := ".revision." + strconv.Itoa(number)

	return stack[:min(len(stack), maxName-len(end))] + end
}

// ShownTo returns what a client sees of the revision. rights is nil for all rights.
func (r *Revision) ShownTo(rights *ClientRights) *Revision {
	shown := *r
	shown.Order, shown.Failure = nil, r.Failure.shownTo(rights)

	return &shown
}

// shownTo returns a failure, which may be nil, without its output unless a client may read logs.
func (f *Failure) shownTo(rights *ClientRights) *Failure {
	if f == nil || rights == nil || rights.Role.Includes(RoleLogs) {
		return f
	}

	shown := *f
	shown.Output = ""

	return &shown
}
