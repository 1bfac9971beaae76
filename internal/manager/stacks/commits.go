package stacks

import (
	"math"
	"slices"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
)

// The leader itself relates revisions to commits. A client that could name one would choose what a job with more rights
// deploys next.

// runOf returns the run for which a client submits a revision. It returns nil if the client is not the stack's job, or if
// no run awaits a revision.
func (x *record) runOf(c cluster.Submitter) *cluster.GitRun {
	at := slices.IndexFunc(x.Runs, func(r cluster.GitRun) bool {
		return r.Outcome == cluster.OutcomeDeploying && !r.Submitted && !r.Cancelled
	})
	if at < 0 || c.Name != cluster.JobClient(x.Name) {
		return nil
	}
	return &x.Runs[at]
}

// commitOfNewest returns the last commit whose revision equals the newest one, or "".
func (x *record) commitOfNewest() string {
	if len(x.Runs) == 0 {
		return ""
	}
	r, err := parse(x.newest())
	for _, c := range slices.Backward(x.revisions) {
		if commit := x.DeployOf(numberOf(c)).Commit; commit != "" && err == nil && storesStack(c, r.Stack) {
			return commit
		}
	}
	return ""
}

// precedes reports whether a commit was deployed before, and another version may have migrated the present data since.
// A deploy of such a commit follows the rules of a rollback; see DeployOrder.Older.
func (x *record) precedes(commit string) bool {
	// The loop goes back in time. migratedSince is about the deploys after d, and restoredTo is the revision whose data
	// a later rollback has restored, if any.
	migratedSince, inHistory, restoredTo := false, false, math.MaxInt
	for _, d := range slices.Backward(x.Deploys) {
		ofCommit, p := d.Commit == commit, d.Progress
		switch {
		case d.Revision > restoredTo: // a restore has undone it
			if ofCommit && d.BackTo == 0 && !d.Older && !migratedSince {
				return false // the data is as before this commit, so its migrations must run again
			}
		case deploy.Restored(d):
			restoredTo = d.BackTo
		case d.BackTo != 0 || d.Older: // a return to an older version does not count as a migration
		case ofCommit:
			return migratedSince && (p.Written || d.Outcome != cluster.OutcomeFailed) // its own migration may have failed
		default:
			migratedSince = migratedSince || p.Migrates
		}
		inHistory = inHistory || ofCommit
	}
	// The history has no deploy of the commit that shows what happened since, so a migration is assumed if the commit is
	// known from earlier. That does not hold for the head of the branch, which no version has followed.
	if inHistory || commit != x.Head && slices.Contains(x.servedCommits(), shortCommit(commit)) {
		return true
	}
	return slices.ContainsFunc(x.Runs, func(r cluster.GitRun) bool { return r.Commit == commit && r.Revision != 0 }) && migratedSince
}

// servedCommits returns the short ids of the commits that have served, the newest last, for Revision.Served. The list
// reaches further back than the stack's history, since a tag may be months old.
func (x *record) servedCommits() (all []string) {
	const most = 500
	if len(x.revisions) == 0 || len(x.Runs) == 0 {
		return nil
	}
	r, _ := parse(x.newest())
	all = slices.DeleteFunc(r.Served, func(commit string) bool { return commit != shortCommit(commit) }) // a client may have written the list
	for _, run := range x.Runs {
		if commit := shortCommit(run.Commit); run.Outcome == cluster.OutcomeServed && !slices.Contains(all, commit) {
			all = append(all, commit)
		}
	}
	return all[max(0, len(all)-most):]
}

// shortCommit abbreviates a commit id as in Revision.Served.
func shortCommit(commit string) string { return commit[:min(len(commit), 10)] }

// cancelRuns cancels the runs that have submitted no revision, and the repetition of a failed one. It reports whether
// there was any.
func (x *record) cancelRuns(reason string) (found bool) {
	for i := range x.Runs {
		r := &x.Runs[i]
		awaitsRetry := r.Unreachable && !r.Open() && i == len(x.Runs)-1
		if !r.Cancelled && (r.Open() && r.Revision == 0 || awaitsRetry) {
			r.Cancelled, r.Reason, found = true, reason, true
		}
	}
	return found
}
