package migrations

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

// maxText limits a text in a revision.
const maxText = 4000

// revisionOf returns the revision in a config. If it has undone the previous one, it records that there too.
func (f *formerStack) revisionOf(c *cluster.Config, previous *cluster.Revision) *cluster.Revision {
	d, content := f.deployOf(c), decoded[formerContent](c.Spec.Data)
	p := d.Progress
	r := &cluster.Revision{
		Stack: f.Name, Number: d.Revision, Cause: cluster.ByHand, Who: cmp.Or(d.Author, cluster.Root), BackTo: d.BackTo,
		Commit: f.commitOf(d.Commit), ConfigID: c.ID, Labels: revision.WithoutAuthor(c.Spec.Labels),
		Changes:  sanitize.Shorten(sanitize.Text(content.Note), maxText),
		Migrates: p.Migrates, RestorePoints: f.restorePoints(p.Backups),
		Applied: f.hasApplied(c, d), Writes: p.Writes, Skipped: p.Skipped, Removed: p.Removed, Warnings: p.Warnings,
	}
	delete(r.Labels, outcomeLabel)

	// Before 1.3, only the note told of a rollback.
	if number, found := strings.CutPrefix(content.Note, "back to "); found {
		noted, _ := strconv.Atoi(number)
		r.BackTo, r.Changes = cmp.Or(r.BackTo, noted), ""
	}
	r.Older = content.Back || d.Older || r.BackTo != 0 && !p.Migrates
	for _, x := range p.Restores {
		r.Restores = append(r.Restores, cluster.Restore{Backup: x.Backup, Transfer: x.Transfer, Done: x.Ended && x.Err == ""})
	}

	run := f.runOf(d)
	f.setCause(r, d, run, previous)
	if run != nil {
		begin(r, run)
	}
	f.end(r, d, run, marked(c))
	if run != nil {
		r.Build = endedBuild(r, run)
	}

	return r
}

// marked returns the outcome that the label of a config records.
func marked(c *cluster.Config) outcome {
	return cmp.Or(outcome(c.Spec.Labels[outcomeLabel]), outcomeServed)
}

// recorded returns the last deploy of the revision in a config, or a zero one.
func (f *formerStack) recorded(configID string) formerDeploy {
	at := slices.IndexFunc(f.deploys, func(d formerDeploy) bool { return d.ConfigID == configID })
	if at < 0 {
		return formerDeploy{}
	}

	return f.deploys[at]
}

// deployOf returns the deploy of the revision in a config. The config's label decides if no deploy is recorded, or if one
// has served or failed and a later attempt came to no verdict.
func (f *formerStack) deployOf(c *cluster.Config) formerDeploy {
	d := f.recorded(c.ID)
	if d.ConfigID == "" {
		d = formerDeploy{ConfigID: c.ID, Started: c.CreatedAt, Ended: c.CreatedAt}
		if author := cluster.AuthorOf(c.Spec.Labels); author != nil {
			d.Author = author.Name
		}
	}
	d.Revision = numberOf(c)

	switch label := marked(c); {
	case d.Outcome == outcomeDeploying && f.open.Blocked != "":
		d.Outcome, d.Reason = outcomeFailed, f.open.Blocked
	case d.Outcome == outcomeDeploying, d.Outcome == outcomeWatching:
		d.Reason = ""
	case d.Outcome == "", d.Outcome != label && label != outcomeUnfinished:
		d.Outcome, d.Reason = label, ""
	}

	return d
}

// hasApplied reports whether the deploy of a config may have written a service.
func (f *formerStack) hasApplied(c *cluster.Config, d formerDeploy) bool {
	p := d.Progress
	unplanned := !p.Planned && d.Outcome == outcomeDeploying && f.open.Order != nil && f.open.Order.New
	awaitedBackups := p.Planned && p.Migrates && !p.BackedUp && !p.Written && len(p.Backups) == 0

	return marked(c) == outcomeServed || !unplanned && !awaitedBackups
}

// restorePoints groups the ids of complete backups by their services.
func (f *formerStack) restorePoints(backups []string) (points []cluster.RestorePoint) {
	for _, id := range backups {
		service := cmp.Or(store.Backups.Get(f.v, id), &cluster.Backup{}).Service
		at := slices.IndexFunc(points, func(p cluster.RestorePoint) bool { return p.Service == service })
		if at < 0 {
			at, points = len(points), append(points, cluster.RestorePoint{Service: service, Done: true})
		}
		points[at].Backups = append(points[at].Backups, id)
	}

	return points
}

// setCause says why there is a revision, and who has asked for it. run may be nil.
func (f *formerStack) setCause(r *cluster.Revision, d formerDeploy, run *formerRun, previous *cluster.Revision) {
	failed := f.recorded(previous.ConfigID)
	follows := previous.Phase == cluster.Failed && previous.Number+1 == r.Number
	// An automatic rollback starts at the moment of the failure, unlike a later deploy of its revision.
	automatic := follows && failed.Ended.Equal(d.Started) && (failed.RolledBackTo != 0 || r.BackTo != 0)
	if automatic || follows && failed.RolledBackTo != 0 {
		previous.RolledBackBy, r.BackTo, r.Older = r.Number, cmp.Or(r.BackTo, failed.RolledBackTo), true
	}

	switch {
	case automatic:
		r.Cause, r.Who, r.RollsBack = cluster.ByAutoRollback, "", previous.Number
	case r.BackTo != 0 && (run == nil || len(r.Restores) > 0):
		r.Cause = cluster.ByRollback
	case run != nil, d.Author == cluster.JobClient(f.Name):
		r.Cause, r.Who = cluster.ByCommit, ""
	}
}

// end gives a revision the phases of its deploy. label is the outcome that its config records, and run may be nil.
func (f *formerStack) end(r *cluster.Revision, d formerDeploy, run *formerRun, label outcome) {
	ended := cmp.Or(d.Ended, f.now)
	detail, output := splitReason(f.Name, d.Reason)

	r.Enter(cluster.Waiting, d.Started)
	if len(r.Restores) > 0 && d.Progress.Planned {
		r.Enter(cluster.Restoring, d.Started)
	} else if r.Applied {
		r.Enter(cluster.Starting, d.Started)
	}

	switch d.Outcome {
	case outcomeServed, outcomeWatching:
		r.Enter(cluster.Served, ended)
	case outcomeSuperseded:
		r.Enter(cluster.Superseded, ended)
	case outcomeDeploying:
		if label == outcomeServed { // an earlier deploy of it has, so a failure of the next revision may lead back to it
			r.Enter(cluster.Monitoring, d.Started)
		}
		r.Fail(cluster.Failure{Code: cluster.FailedInterrupted, Detail: "the swarm was upgraded during the deploy: deploy again, or roll back"}, ended)
	default:
		detail = cmp.Or(detail, "it is not known to have served")
		r.Fail(cluster.Failure{Code: failureCode(d, run), Service: d.Service, TaskID: d.TaskID, Detail: detail, Output: output}, ended)
	}

	if r.Failure == nil && detail != "" {
		r.Remarks = strings.Split(detail, "\n")
	}
}

// failureCode returns the kind of failure of a deploy. run may be nil.
func failureCode(d formerDeploy, run *formerRun) cluster.FailureCode {
	switch {
	case d.Outcome != outcomeFailed:
		return cluster.FailedInterrupted
	case run != nil && run.Cancelled, strings.HasPrefix(d.Reason, "a user has cancelled"):
		return cluster.FailedCancelled
	case run != nil && d.RegistryOutage:
		return cluster.FailedUnreachable
	case slices.ContainsFunc(d.Progress.Restores, func(x formerRestore) bool { return x.Err != "" }):
		return cluster.FailedRestore
	case d.Refused:
		return cluster.FailedRefused
	case d.Progress.Migrates && !d.Progress.Written:
		return cluster.FailedMigration
	}

	return cluster.FailedStart
}
