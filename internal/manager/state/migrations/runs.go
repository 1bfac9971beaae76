package migrations

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// runOf returns the last run that has deployed the revision of a deploy, or nil.
func (f *formerStack) runOf(d formerDeploy) *formerRun {
	for _, run := range slices.Backward(f.runs) {
		if hasMade(f.v, run, d) {
			return &run
		}
	}

	return nil
}

// commitOf returns what the runs know of a commit. id may be empty.
func (f *formerStack) commitOf(id string) cluster.Commit {
	for _, run := range slices.Backward(f.runs) {
		if run.Commit == id {
			return run.commit()
		}
	}

	return cluster.Commit{ID: id}
}

// earlierRuns returns the revisions of the runs whose configs were removed for being older than all in h.
func (f *formerStack) earlierRuns(h cluster.History) (earlier cluster.History) {
	if len(h) == 0 {
		return nil
	}

	next := h[0].Number
	for _, run := range slices.Backward(f.runs) {
		if run.Revision == 0 || run.Revision >= next || run.open() {
			continue
		}

		r := f.endedRun(&run)
		r.Number, r.Applied, next = run.Revision, true, run.Revision
		earlier = slices.Insert(earlier, 0, r)
	}

	return earlier
}

// laterRuns returns revisions without numbers for the runs that have made none, and that have ended after the last deploy
// began. No number is free for those before it. The newest run is kept anyway unless it needs no attention.
func (f *formerStack) laterRuns() (later cluster.History) {
	var deployed formerDeploy
	if n := len(f.configs); n > 0 {
		deployed = f.deployOf(f.configs[n-1])
	}

	for i, run := range slices.Backward(f.runs) {
		if run.Revision != 0 || run.Outcome == outcomeServed {
			break
		}

		newest := i == len(f.runs)-1
		overtaken := !run.open() && deployed.Started.After(run.Ended)
		if overtaken && (!newest || run.Outcome != outcomeFailed || run.Cancelled) {
			break
		}

		// A commit must not displace what a user has deployed since.
		run.Unreachable = run.Unreachable && !overtaken
		r := f.endedRun(&run)
		if newest && !overtaken && f.continues(&run) {
			r = f.queuedRun(&run)
		}
		later = slices.Insert(later, 0, r)
	}

	return later
}

// continues reports whether the newest run is built again. One that was held is then held again if its risks remain.
func (f *formerStack) continues(run *formerRun) bool {
	// The commit may be the reason for going back in time.
	recovery := f.v.Recovery()
	if run.Cancelled || f.Follow == nil && f.Preview == nil || recovery != nil && !recovery.Until.IsZero() {
		return false
	}

	paused := f.Follow != nil && f.Follow.Paused
	return run.open() || run.Outcome == outcomeFailed && len(run.Held) > 0 && !paused
}

func (f *formerStack) queuedRun(run *formerRun) *cluster.Revision {
	r := &cluster.Revision{
		Stack: f.Name, Cause: cluster.ByCommit, Commit: run.commit(), Accepted: run.Accepted,
		Build: &cluster.Build{ID: run.ID, Retries: run.Retries},
	}
	r.Enter(cluster.Queued, run.Queued)

	return r
}

// endedRun returns the revision of a run that has no config. It has no number.
func (f *formerStack) endedRun(run *formerRun) *cluster.Revision {
	r := &cluster.Revision{Stack: f.Name, Cause: cluster.ByCommit}
	begin(r, run)

	// The job of 1.2 did not remove the stack's values from its errors. Only the role operate gets its log.
	log := store.RunLogs.Get(f.v, run.ID)
	redacted := log != nil && log.Redacted

	switch ended := cmp.Or(run.Ended, f.now); {
	case run.Cancelled:
		detail, _ := splitReason(f.Name, run.Reason)
		r.Fail(cluster.Failure{Code: cluster.FailedCancelled, Detail: cmp.Or(detail, "a user has cancelled it")}, ended)
	case run.Outcome == outcomeServed:
		r.Enter(cluster.Served, ended)
	case run.Outcome == outcomeFailed:
		r.Fail(f.failureOf(run, redacted), ended)
	default:
		r.Enter(cluster.Superseded, ended)
	}

	r.Build = endedBuild(r, run)
	if redacted {
		r.Blocked, r.Build.Obstacles = run.Held, run.Obstacles
	}

	return r
}

// failureOf returns the failure of a run that has no config. redacted means that its reason has no value of the stack.
func (f *formerStack) failureOf(run *formerRun, redacted bool) cluster.Failure {
	failure := cluster.Failure{Code: cluster.FailedBuild}
	if run.Revision != 0 {
		failure.Code = cluster.FailedStart
	} else if run.Unreachable {
		failure.Code = cluster.FailedUnreachable
	}

	switch {
	case !redacted:
		failure.Detail = "its log shows the reason to the role operate"
	case run.Revision != 0:
		failure.Detail, failure.Output = splitReason(f.Name, run.Reason)
	default:
		failure.Detail, failure.Output, _ = strings.Cut(run.Reason, statustext.LastCheck)
	}

	return failure
}

// begin gives a revision the commit and the first phases of its run.
func begin(r *cluster.Revision, run *formerRun) {
	r.Commit, r.Accepted = run.commit(), run.Accepted
	r.Enter(cluster.Queued, run.Queued)
	if !run.Started.IsZero() {
		r.Enter(cluster.Building, run.Started)
	}
}

// endedBuild returns the build of a revision that has ended. A forge that knows the end of the run is not told again.
func endedBuild(r *cluster.Revision, run *formerRun) *cluster.Build {
	b := &cluster.Build{
		ID: run.ID, Attempts: run.Attempts, Ended: true, Retries: run.Retries, Reported: string(run.Reported), StatusErr: run.StatusErr,
	}
	if !run.open() && run.Reported == run.Outcome {
		b.Reported = revision.Status(r)
	}

	return b
}
