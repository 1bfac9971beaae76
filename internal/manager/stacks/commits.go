package stacks

import (
	"math"
	"slices"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
)

// The leader itself relates revisions to commits. A client that could name one would choose what a job with more rights
// deploys next.

// runOf returns the run whose job a client is, unless that has been cancelled. Otherwise it returns nil.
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
		if commit := x.CommitOf(numberOf(c)); commit != "" && err == nil && stores(c, r.Stack) {
			return commit
		}
	}
	return ""
}

// precedes reports whether a commit was deployed before, and another version may have migrated the present data since.
func (x *record) precedes(commit string) bool {
	later, known, upTo := false, false, math.MaxInt
	for _, d := range slices.Backward(x.Deploys) {
		same, p := x.CommitOf(d.Revision) == commit, d.Progress
		switch {
		case d.Revision > upTo: // a restore has undone it
			if same && d.BackTo == 0 && !d.Older && !later {
				return false
			}
		case deploy.Restored(d):
			upTo = d.BackTo
		case d.BackTo != 0 || d.Older:
		case same:
			return later && (p.Written || d.Outcome != cluster.OutcomeFailed) // its own migration may have failed
		case p.Planned:
			later = later || p.Migrates
		case d.Outcome != cluster.OutcomeSuperseded: // skep 1.2 has written it
			later = later || slices.ContainsFunc(x.Runs, func(r cluster.GitRun) bool { return r.Revision == d.Revision })
		}
		known = known || same
	}
	if known || commit != x.Head && slices.Contains(x.servedCommits(), shortCommit(commit)) {
		return true
	}
	return slices.ContainsFunc(x.Runs, func(r cluster.GitRun) bool { return r.Commit == commit && r.Revision != 0 }) && later
}

// servedCommits returns the value for Revision.Served. It outlasts the history, since a tag may be months old.
func (x *record) servedCommits() (all []string) {
	const most = 500
	if len(x.revisions) == 0 || len(x.Runs) == 0 {
		return nil
	}
	r, _ := parse(x.newest())
	all = slices.DeleteFunc(r.Served, func(commit string) bool { return commit != shortCommit(commit) }) // a client may have written it
	for _, run := range x.Runs {
		if commit := shortCommit(run.Commit); run.Outcome == cluster.OutcomeServed && !slices.Contains(all, commit) {
			all = append(all, commit)
		}
	}
	return all[max(0, len(all)-most):]
}

func shortCommit(commit string) string { return commit[:min(len(commit), 10)] }

// cancelRuns cancels the runs that have submitted no revision, and the repetition of a failed one. It reports whether
// there was any.
func (x *record) cancelRuns(reason string) (found bool) {
	for i := range x.Runs {
		r := &x.Runs[i]
		if !r.Cancelled && (r.Open() && r.Revision == 0 || r.Unreachable && !r.Open() && i == len(x.Runs)-1) {
			r.Cancelled, r.Reason, found = true, reason, true
		}
	}
	return found
}
