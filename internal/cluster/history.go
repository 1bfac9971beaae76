package cluster

import (
	"cmp"
	"slices"
)

// MaxRevisions is the number of revisions that are kept for a stack, and MaxContents that of their configs, and so of the
// versions whose images stay.
const MaxRevisions, MaxContents = 100, 10

// History has the revisions of a stack, the oldest first. Its methods return a zero revision if they find none.
type History []*Revision

// Find returns the newest revision for which is holds.
func (h History) Find(is func(*Revision) bool) *Revision {
	for _, r := range slices.Backward(h) {
		if is(r) {
			return r
		}
	}

	return &Revision{}
}

// Get returns the revision with a number.
func (h History) Get(number int) *Revision {
	return h.Find(func(r *Revision) bool { return r.Number == number })
}

// Newest returns the last revision.
func (h History) Newest() *Revision {
	return h.Find(func(*Revision) bool { return true })
}

// Live returns the revision whose services the stack has, or is getting.
func (h History) Live() *Revision {
	return h.Find(func(r *Revision) bool { return r.Applied })
}

// Current returns the revision that the leader carries out or watches. A stack has at most one.
func (h History) Current() *Revision {
	return h.Find(func(r *Revision) bool { return r.Phase.UnderWay() || r.Phase == Monitoring })
}

// Commits returns the revisions that were made from commits.
func (h History) Commits() History {
	return slices.DeleteFunc(slices.Clone(h), func(r *Revision) bool { return r.Build == nil })
}

// Trouble returns the revision that is held or has failed, unless a later one has served. An undo does not count for
// that, and neither does a restart, a rollback that only repeats an undo, or a change of values after other failures.
func (h History) Trouble() *Revision {
	valuesServe := false // a later change of values has served, which repairs only another one
	r := h.Find(func(r *Revision) bool {
		if r.Cause == ByValues && r.Build == nil && (valuesServe || r.Phase.Serves()) {
			valuesServe = true
			return false
		}

		switch {
		case r.FailedToBuildByHand(): // its user has seen that, and it must not hide an earlier failure
			return false
		case r.Cause == ByAutoRollback, r.Phase != Failed && (r.Cause == ByRestart || h.repeatsUndo(r)):
			return false
		case r.FailedWith(FailedCancelled):
			return r.Applied && (r.RolledBackBy == 0 || r.Migrates)
		}

		return r.Phase == Blocked || r.Phase == Failed || r.Phase.Serves()
	})

	repaired := r.Cause == ByRestart && h.Live().Number > r.Number
	if r.Phase.Serves() || repaired {
		return &Revision{}
	}

	return r
}

// repeatsUndo reports whether a revision is a rollback to what the undo before it has returned to.
func (h History) repeatsUndo(r *Revision) bool {
	undo := h.Get(r.Number - 1)
	return r.Cause == ByRollback && len(r.Restores) == 0 && undo.Cause == ByAutoRollback && undo.Phase.Serves() && undo.ConfigID == r.ConfigID
}

// Reverted reports whether a later rollback has restored the data to a time before a revision, so that the data may
// lack its migration.
func (h History) Reverted(r *Revision) bool {
	return slices.ContainsFunc(h, func(later *Revision) bool {
		return later.Restored() && later.BackTo < r.Number && r.Number < later.Number && later.ConfigID != r.ConfigID
	})
}

// WantedCommit returns the commit to which changed values apply: one that is on its way, or else the live one. A commit
// that is held only for missing variables counts as on its way. It returns "" if there is none.
func (h History) WantedCommit() string {
	newest := h.Find(func(r *Revision) bool { return r.Commit.ID != "" && !r.FailedWith(FailedCancelled) })
	lacksValues := newest.Phase == Blocked && !slices.ContainsFunc(newest.Blocked, func(risk Risk) bool { return !risk.OfVariable() })
	if lacksValues || newest.Phase != Blocked && !newest.Phase.Ended() {
		return newest.Commit.ID
	}

	return cmp.Or(h.Find(func(r *Revision) bool { return r.Applied && r.Commit.ID != "" }).Commit.ID, newest.Commit.ID)
}

// RolledBack reports whether the stack has returned to its live content from another one. The undo of a change of values
// is no such return.
func (h History) RolledBack() bool {
	live := h.Live()
	for _, r := range slices.Backward(h) {
		switch {
		case !r.Applied:
		case r.ConfigID != live.ConfigID:
			return live.Older
		case !r.Older:
			return false
		}
	}

	return live.Older
}
