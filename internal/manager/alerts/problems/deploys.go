package problems

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// afterDeploy is how long a deploy is named as the possible cause of a failing site.
const afterDeploy = time.Hour

// setRevision sets the fields of a stack's problem that depend on the revision that has failed or is held.
func (p *Found) setRevision(h cluster.History) {
	switch r := h.Trouble(); {
	case r.Phase == cluster.Blocked && p.Is(health.DeployRisk):
		p.Attempt = r.Entered(cluster.Blocked)
	case r.Phase == cluster.Blocked && p.Is(health.Commit):
		p.Attempt = r.Entered(cluster.Blocked)
		p.Advice = "Nothing was changed. Push a correction, or run 'skep stack accept " + p.Name + "' if this is intended."
	case r.Phase == cluster.Failed && (p.Is(health.Commit) || p.Is(health.Deploy)):
		p.setFailure(h, r)
	}
}

// setFailure sets the fields of a problem that depend on how a revision has failed.
func (p *Found) setFailure(h cluster.History, r *cluster.Revision) {
	undo := h.Get(r.RolledBackBy)
	undone := r.RolledBackBy != 0 && undo.Phase != cluster.Failed

	p.Attempt = r.Settled()
	if undo.Phase.UnderWay() {
		p.Delay = max(p.Delay, health.DefaultDelay) // the undo may fail too
	}
	if undone && r.FailedWith(cluster.FailedCancelled) {
		p.Severity = skepapi.SeverityNote // the user knows, and nothing is left half done
		if p.Is(health.Deploy) {
			p.Title = "The deploy of stack " + p.Name + " was cancelled"
		}
	}

	switch {
	case p.Is(health.Deploy):
		p.Undone = undone
		p.advise(h, r, undone)
	case r.HasServed() && r.RolledBackBy == 0:
		p.Title = "A commit to stack " + p.Name + " serves worse than the one before"
		p.Advice = "It still runs. Push a correction, or run 'skep stack rollback " + p.Name + "' if the former version fits the data."
	case r.FailedWith(cluster.FailedCancelled):
		p.advise(h, r, undone)
	case r.HasServed() && undone:
		p.Title = "A commit to stack " + p.Name + " was rolled back"
	}
}

// advise sets the advice for a failed revision. After an undo it advises against a rollback, which would drop a good release.
func (p *Found) advise(h cluster.History, r *cluster.Revision, undone bool) {
	target := h.Get(h.Get(r.RolledBackBy).BackTo)

	const again = "Correct the cause and deploy again; a deploy of the old files also ends this problem."
	switch {
	case r.Copy != nil && r.Cause != cluster.ByCommit:
		p.Title = "The copy of " + r.Copy.From + " into stack " + p.Name + " failed"
		p.Advice = fmt.Sprintf("Correct the cause, which may be in %s, and run 'skep stack copy %[1]s %s' again.", r.Copy.From, p.Name)
	case r.FailedWith(cluster.FailedRestore):
		p.Advice = fmt.Sprintf("The data is not restored. Correct the cause, and run 'skep stack rollback --data %s %d'.", p.Name, r.BackTo)
	case !undone && (r.BackTo != 0 || r.RolledBackBy != 0):
		p.Advice = "The rollback has failed. If a migration has changed the data since that revision, deploy a version that fits it"
		if slices.ContainsFunc(h, (*cluster.Revision).BackedUp) {
			p.Advice += ", or see 'skep stack rollback --data " + p.Name + "'"
		}
		p.Advice += ". 'skep stack history " + p.Name + "' has the reasons."
	case undone && target.Phase == cluster.Failed:
		p.Advice = fmt.Sprintf("Revision %d runs again, which had failed too. Deploy a correction, or choose an earlier revision for "+
			"'skep stack rollback' from 'skep stack history %s'.", target.Number, p.Name)
	case undone && revision.Restorable(h, r):
		p.Advice = "The code is rolled back, but not the data. If the migration has done harm, run 'skep stack rollback --data " +
			p.Name + "'. " + again
	case undone:
		p.Advice = "The stack needs no further rollback. " + again
	case r.Failure.Stays == cluster.StaysFirst:
		p.Advice = "No earlier revision has served. Correct the cause and deploy again."
	case !r.Applied:
		p.Advice = "No service was changed. " + again
	default:
		p.Advice += describeChanges(r)
	}
}

// withoutUpdatesOfRevisions drops the failed updates and hooks that belong to a revision. That is a problem by itself when
// it fails, with the same reason and with what has become of the whole stack.
func withoutUpdatesOfRevisions(v store.View, all []Found) []Found {
	failed := map[string]bool{} // by stack
	for _, p := range all {
		if p.Is(health.Deploy) {
			failed[p.Stack] = true
		}
	}

	return slices.DeleteFunc(all, func(p Found) bool {
		if p.Stack == "" || !p.Is(health.Update) && !p.Is(health.Hook) {
			return false
		}

		h := store.History(v, p.Stack)
		r := revisionOfUpdate(h, v.Service(p.ServiceID))
		if r.ConfigID == "" || r.Phase == cluster.Served {
			return false
		}

		// An update that stays paused is reported once nothing else says that the stack needs a deploy.
		return p.Undone || failed[p.Stack] || h.Current().Number != 0
	})
}

// revisionOfUpdate returns the revision that has begun the last update of a service, or a zero revision.
func revisionOfUpdate(h cluster.History, s *cluster.Service) *cluster.Revision {
	var began time.Time
	if s.Hook != nil {
		began = s.Hook.Since
	} else if s.Update != nil && s.Update.StartedAt != nil {
		began = *s.Update.StartedAt
	}

	return h.Find(func(r *cluster.Revision) bool {
		writes := slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Name == s.Spec.Name })
		hadEnded := r.Phase.Ended() && began.After(r.Settled())

		return r.Applied && writes && !began.Before(r.Started()) && !hadEnded
	})
}

// ofUndoneDeploy reports whether a service is a job whose run has ended, and belongs to a version that was rolled back.
// The failure of that deploy is a problem by itself.
func ofUndoneDeploy(v store.View, s *cluster.Service) bool {
	if !cluster.Job(s.Spec) || slices.ContainsFunc(v.TasksOf(s.ID), (*cluster.Task).Active) {
		return false
	}

	live := store.History(v, s.Spec.Labels[cluster.LabelStack]).Live()
	return s.JobStarted.Before(live.Started()) && slices.Contains(live.Skipped, s.Spec.Name)
}

// mayBeUndone reports whether the leader is carrying out or watching a revision that has one to return to.
func mayBeUndone(h cluster.History) bool {
	r := h.Current()
	return r.Order != nil && r.Order.Fallback != 0 && r.BackTo == 0 && r.Cause != cluster.ByRestart
}

// precedingDeploy returns sentences about the live revision of a stack if its site, which fails since the given time, began
// to fail during that deploy or within afterDeploy of its end. Otherwise it returns "".
func precedingDeploy(v store.View, h cluster.History, since time.Time) string {
	r := h.Live()
	hasPredecessor := slices.ContainsFunc(h, func(earlier *cluster.Revision) bool { return earlier.Applied && earlier != r })
	isUpdate := hasPredecessor && r.BackTo == 0 && r.Cause != cluster.ByRestart
	followsIt := !since.Before(r.Started()) && since.Sub(cmp.Or(r.Settled(), since)) <= afterDeploy
	if !isUpdate || !followsIt || r.Changes == "" {
		return ""
	}

	lostSinceDeploy := func(n *cluster.Node) bool { return n.Down() && n.Status.Since.After(r.Settled()) }
	if r.Phase.Serves() && slices.ContainsFunc(v.Nodes(), lostSinceDeploy) { // that is the likelier cause
		return ""
	}

	text := fmt.Sprintf(" It began %v after the start of the deploy of revision %d.", since.Sub(r.Started()).Round(time.Second), r.Number)
	text += describeChanges(r)
	if r.Phase.Serves() && !r.Migrates {
		text += " If that is the cause, run 'skep stack rollback " + r.Stack + "'."
	}

	return text
}

// describeChanges returns sentences about what a revision has changed and about its migration, or "". Each begins with a
// space. They name variables, but never their values.
func describeChanges(r *cluster.Revision) (text string) {
	if r.Changes != "" {
		text = " That deploy has these changes: " + sanitize.Shorten(r.Changes, 300) + "."
	}
	if r.MigrationBegan() && r.BackTo == 0 {
		text += " It has a migration, after which the former version may no longer fit the data."
	}

	return text
}
