package revisions

import (
	"math"
	"slices"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// maxServed limits cluster.Stack.Served.
const maxServed = 500

// Precedes reports whether a commit was deployed before, and another version may have migrated the present data since.
// A deploy of such a commit follows the rules of a rollback; see cluster.Revision.Older.
func (l *Ledger) Precedes(commit string) bool {
	// The loop goes back in time. migratedSince is about the revisions after r, and restoredTo is the revision whose data
	// a later rollback has restored, if any.
	migratedSince, inHistory, restoredTo := false, false, math.MaxInt

	for _, r := range slices.Backward(l.History) {
		if !r.Applied || r.Cause == cluster.ByRestart {
			continue
		}

		ofCommit := r.Commit.ID == commit
		switch {
		case r.Number > restoredTo: // a restore has undone it
			if ofCommit && !r.Older && !migratedSince {
				return false // the data is as before this commit, so its migrations must run again
			}
		case r.Restored():
			restoredTo = r.BackTo
		case r.Older: // a return to an older version does not count as a migration
		case ofCommit:
			return migratedSince && !r.FailedWith(cluster.FailedMigration)
		default:
			migratedSince = migratedSince || r.Migrates
		}
		inHistory = inHistory || ofCommit
	}

	// The history does not show what has happened since the commit, so a migration is assumed if it is known from earlier.
	// That does not hold for the head of the branch, which no version has followed.
	return inHistory || commit != l.Stack.Head && slices.Contains(l.Stack.Served, shortCommit(commit))
}

// returnsToNewerData reports whether a removed stack comes back with a commit that has served, to data on which another
// migration has run since. Its revisions are gone, so Ledger.Precedes cannot tell.
func (d *Draft) returnsToNewerData(commit string) bool {
	s := d.Ledger.Stack
	if d.Ledger.History.Live().Number != 0 || !slices.Contains(s.Served, shortCommit(commit)) {
		return false
	}

	hasData := slices.ContainsFunc(d.Have.Volumes, func(v skepapi.NodeVolume) bool {
		return v.Labels[cluster.LabelStack] == s.Name && revision.HoldsData(v)
	})

	return hasData && s.Migrated != "" && s.Migrated != plan.MigrationSum(d.Content.Stack)
}

// noteServed adds the commit of a revision to those that have served, and forgets which values have failed and
// which databases it has given up.
func (l *Ledger) noteServed(r *cluster.Revision) {
	if commit := shortCommit(r.Commit.ID); commit != "" && !slices.Contains(l.Stack.Served, commit) {
		served := append(slices.Clip(l.Stack.Served), commit)
		l.Stack.Served = served[max(0, len(served)-maxServed):]
	}

	if len(r.Values) > 0 && r.Order.FormerValues != nil {
		l.Stack.Replaced = *r.Order.FormerValues
	}
	if r.BackTo == 0 && r.Cause != cluster.ByRestart && r.Order.Edit == nil {
		l.Stack.Undone = nil
	}

	releaseDatabases(l, r)
}

// shortCommit abbreviates a commit id as in cluster.Stack.Served.
func shortCommit(commit string) string { return commit[:min(len(commit), 10)] }

// QueueCommit adds the revision of a commit. It replaces one whose job has not begun, and supersedes one that is being
// built or is held.
func (l *Ledger) QueueCommit(r cluster.Revision) {
	// A commit that takes the place of a rebuild must not keep the old base images.
	if replaced := l.History.Commits().Newest(); replaced.Phase.Unbuilt() && replaced.Build.Rebuild {
		r.Build.Rebuild = true
	}

	// A commit that is tried again and again must not displace the history.
	newest := l.History.Newest()
	retried := newest.FailedWith(cluster.FailedUnreachable) && newest.ConfigID == "" && newest.Build.Ended && r.Build.Retries > 1
	if newest.Phase == cluster.Queued || retried {
		l.DropNewest()
	}

	for _, earlier := range l.History {
		if earlier.Phase.Unbuilt() {
			l.supersede(l.Edit(earlier.Number), nil)
		}
	}

	// A revision that is held with changes of others to undo stays until this one is built, and takes them over.
	if held := l.History.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Blocked }); held.Number != 0 && len(held.Order.Before) == 0 {
		l.supersede(l.Edit(held.Number), nil)
	}

	l.Add(r, cluster.Queued)
}

// cancelCommits fails the commits that are not built yet, and reports whether there was any.
func (l *Ledger) cancelCommits(reason string) (found bool) {
	for _, r := range l.History {
		if r.Phase.Unbuilt() {
			l.Edit(r.Number).Fail(cluster.Failure{Code: cluster.FailedCancelled, Detail: reason}, l.Now)
			found = true
		}
	}

	return found
}

// releaseDatabases gives up the databases whose loss a revision has accepted, once it has replaced their containers and serves.
func releaseDatabases(l *Ledger, r *cluster.Revision) {
	l.Write(store.EditLayerDatabases(l.View, func(d *cluster.LayerDatabase) {
		t := l.View.Task(d.Task)
		replaced := t == nil || !t.Active() || l.View.Service(t.ServiceID) == nil
		accepted := slices.ContainsFunc(r.Accepted, cluster.Risk{Code: cluster.DataInContainer, Subject: d.Subject()}.Is)
		own := d.Stack == r.Stack && r.Order.Rights.Owns(labelsOf(l.View, *d))
		givenUp := accepted && replaced && d.Volume == ""

		if own && givenUp {
			d.Released = true
		}
	})...)
}

// labelsOf returns the labels of a database's service. Of one that is gone, only that of the stack is known.
func labelsOf(v store.View, d cluster.LayerDatabase) map[string]string {
	if s := v.ServiceByName(d.Service); s != nil {
		return s.Spec.Labels
	}

	return map[string]string{cluster.LabelStack: d.Stack}
}

// maxPromotions limits cluster.Revision.PromotedTo.
const maxPromotions = 20

// notePromotion returns the writes that add a revision to the history of the stack that it promotes.
func notePromotion(l *Ledger, r *cluster.Revision) []store.Change {
	if r.Promotes.Number == 0 {
		return nil
	}

	from := NewLedger(l.Now, l.View, r.Promotes.Stack)
	if from.History.Get(r.Promotes.Number).Number == 0 {
		return nil
	}

	tested := from.Edit(r.Promotes.Number)
	all := append(tested.PromotedTo, cluster.RevisionRef{Stack: r.Stack, Number: r.Number})
	tested.PromotedTo = all[max(0, len(all)-maxPromotions):]

	return from.Changes()
}
