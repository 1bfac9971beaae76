package migrations

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// outcome is how far a deploy or a run of 1.3 was, or how it had ended.
type outcome string

const (
	outcomeQueued     outcome = "queued"
	outcomeDeploying  outcome = "deploying"
	outcomeWatching   outcome = "watching"
	outcomeServed     outcome = "served"
	outcomeFailed     outcome = "failed"
	outcomeUnfinished outcome = "unfinished" // its client stopped before it had written all services
	outcomeSuperseded outcome = "superseded"
)

// formerDeploy is an element of FormerHistory.Deploys: the last attempt to make a revision serve.
type formerDeploy struct {
	Revision int
	ConfigID string
	Outcome  outcome
	// Reason may have several lines, and the output of a task.
	Reason          string
	Service, TaskID string
	Started, Ended  time.Time
	// RolledBackTo is the revision that managers have restored after the failure, as the next revision.
	RolledBackTo            int
	Refused, RegistryOutage bool

	Author, Commit string
	BackTo         int
	Older          bool
	Progress       formerProgress
}

// formerProgress is what the leader had done for a deploy. It is zero if a client has written the services.
type formerProgress struct {
	Planned, Written bool
	Writes           []cluster.ServiceWrite
	// BackedUp means that it no longer waited for backups, whether or not it had made any.
	Migrates, BackedUp bool
	// Backups has the ids of the backups that were complete before the migration.
	Backups                    []string
	Restores                   []formerRestore
	Skipped, Removed, Warnings []string
}

type formerRestore struct {
	Backup, Transfer string
	Ended            bool
	Err              string
}

// formerRun is an element of FormerHistory.Runs: the clone, build and deploy of one commit.
type formerRun struct {
	ID                  string
	Commit, Branch, Ref string
	Author, Subject     string
	Outcome             outcome
	Reason              string
	// Revision is the one that the commit became, or 0.
	Revision               int
	Queued, Started, Ended time.Time
	Attempts, Retries      int
	Cancelled, Unreachable bool
	Held, Accepted         []cluster.Risk
	Obstacles              []cluster.Obstacle
	Reported               outcome
	StatusErr              string
}

// open reports whether the run had yet to end.
func (r *formerRun) open() bool { return r.Outcome == outcomeQueued || r.Outcome == outcomeDeploying }

func (r *formerRun) commit() cluster.Commit {
	return cluster.Commit{ID: r.Commit, Branch: r.Branch, Ref: r.Ref, Author: r.Author, Subject: r.Subject}
}

// formerOpen is FormerHistory.Open: the state of the last deploy, until that had served or failed.
type formerOpen struct {
	// Order is nil unless the leader was writing the services. New means that the revision was stored for this deploy.
	Order *struct{ New bool }
	// Blocked says why the deploy was about to fail.
	Blocked string
}

// formerContent has the fields in the config of a revision that a revision.Content no longer has.
type formerContent struct {
	Note string
	// Back means that it has returned to an older version, whose jobs and hooks must not run.
	Back bool
	// Served has the beginnings of the commits that have served before it, the newest last.
	Served []string
}
