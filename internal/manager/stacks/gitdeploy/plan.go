package gitdeploy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	maxLogs   = 10 // that a stack keeps
	maxReason = 2000
	// Previews have their own limit of concurrent builds, so that they cannot delay production.
	maxBuilds, maxPreviewBuilds = 2, 1
	// longBuild is the age at which a build of production no longer delays others, since it may hang.
	longBuild = 5 * time.Minute
	// The pause before another run of a commit whose repository or registry has failed doubles from minRetry.
	minRetry, maxRetry = 30 * time.Second, time.Hour
)

// suspended reports whether stacks must stay as a backup had them.
func suspended(v store.View) bool {
	c := v.Cluster()
	return c == nil || c.Drill || c.Recovery != nil
}

var errSuspended = errs.Conflictf("the swarm is a drill or is being restored, and deploys no commits")

// poll is the answer of a repository.
type poll struct {
	git.Branches
	err   error
	now   time.Time
	newID func() string
	fits  func(store.Change) error // says whether the seals allow a change

	recovered bool              // the poll before it failed
	before    map[string]string // the commits of this leader's last good poll, or nil
}

// queueHead adds the revision of the commit that a branch has. A followed tag counts as a branch.
func (p poll) queueHead(l *revisions.Ledger, branch string) {
	commit := cluster.Commit{ID: p.Commits[branch], Branch: branch}
	if commit.ID == "" {
		commit.ID, commit.Ref = p.Tags[branch], branch
	}

	build := &cluster.Build{ID: p.newID(), Rebuild: l.Stack.Rebuild}
	l.QueueCommit(cluster.Revision{Cause: cluster.ByCommit, Who: l.Stack.AskedBy, Commit: commit, Build: build})
	l.Stack.Head = commit.ID
	l.Stack.AskedBy, l.Stack.Rebuild = "", false
}

// retry repeats the newest commit if it has failed for an outage of the repository or a registry, its pause is over, and
// nobody has deployed since.
func (p poll) retry(l *revisions.Ledger) {
	r := l.History.Find(func(r *cluster.Revision) bool {
		return r.Cause != cluster.ByAutoRollback && r.Cause != cluster.ByRestart && !r.FailedToBuildByHand()
	})
	if r.Build == nil || !r.FailedWith(cluster.FailedUnreachable) {
		return
	}

	pause := min(minRetry<<min(r.Build.Retries, 10), maxRetry) // 10 prevents an overflow
	if p.recovered || p.now.Sub(r.Settled()) >= pause {
		l.QueueCommit(cluster.Revision{
			Cause: r.Cause, Who: r.Who, Commit: r.Commit, Accepted: r.Accepted,
			Build: &cluster.Build{ID: p.newID(), Retries: r.Build.Retries + 1, Rebuild: r.Build.Rebuild},
		})
	}
}

// plan returns the changes of a followed stack and its previews. An answer without the followed branch counts as an
// error, since it may come from an empty or wrong repository, and an error changes no stack.
func (p poll) plan(v store.View, stack string) (changes []store.Change) {
	l := revisions.NewLedger(p.now, v, stack)
	s, f := l.Stack, *l.Stack.Follow
	p.recovered, f.KeyRefused = f.Err != "", errdefs.IsPermissionDenied(p.err)
	s.Follow, f.Polled, f.Err, f.Branch = &f, true, "", cmp.Or(f.Branch, p.Default)
	switch commit := cmp.Or(p.Commits[f.Branch], p.Tags[f.Branch]); {
	case p.err != nil:
		f.Err = p.err.Error()
	case len(p.Commits) == 0:
		f.Err = "the repository is empty"
	case f.Branch == "":
		f.Err = "the repository has no default branch: name one with --branch"
	case commit == "":
		f.Err = fmt.Sprintf("the repository has no branch %q; its default is %q", f.Branch, p.Default)
	case f.Draft:
		if s.Head, f.DraftRef = commit, ""; p.Commits[f.Branch] == "" {
			f.DraftRef = f.Branch
		}
	case s.Purge.Active():
	case s.IsRemoved() && f.Paused:
		s.Head, s.AskedBy = commit, "" // also if a user had asked for a deploy before the removal
		changes = p.planPreviews(v, s)
	default:
		if s.Head == "" || commit != s.Head && !f.Paused { // without a head, a user has asked for it
			p.queueHead(l, f.Branch)
		} else if !f.Paused {
			p.retry(l)
		}
		changes = p.planPreviews(v, s)
	}
	f.Err = cleanLine(f.Err, 500)

	return append(changes, l.Changes()...)
}

// plan confines the grants that are older than their previews, begins the builds and removals that are due, and deletes old logs.
func plan(v store.View, now time.Time) (todo reconcile.Todo, again time.Time) {
	for _, c := range store.ConfineGrants(v, v.Seals()) {
		todo.Add(c)
	}

	var waiting []*cluster.Revision
	logs := map[string]bool{}
	free := map[bool]int{false: maxBuilds, true: maxPreviewBuilds} // by whether they are for previews

	for _, s := range store.Stacks.List(v) {
		h := store.History(v, s.Name)
		for _, r := range lastCommits(h) {
			logs[r.Build.ID] = true
		}

		if s.Expires.After(now) {
			again = reconcile.Sooner(again, s.Expires)
		}
		if ending := planEnd(v, s, now); ending != nil {
			todo.Add(store.Stacks.Update(ending))
			continue
		}

		queued, job := h.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Queued }), withJob(h)
		switch {
		case s.Removing:
		case job == nil && queued.Number != 0:
			waiting = append(waiting, queued)
		case job == nil, job.Phase != cluster.Building: // a job that only follows the leader's work costs little
		case s.Preview != nil || now.Sub(job.Entered(cluster.Building)) < longBuild:
			again = reconcile.Sooner(again, now.Add(time.Minute))
			free[s.Preview != nil]--
		}
	}

	slices.SortStableFunc(waiting, func(a, b *cluster.Revision) int { return a.Began().Compare(b.Began()) })
	for _, r := range waiting {
		l := revisions.NewLedger(now, v, r.Stack)
		if preview := l.Stack.Preview != nil; free[preview] > 0 {
			free[preview]--
			l.Edit(r.Number).Enter(cluster.Building, now)
			todo.Add(l.Changes()...)
		}
	}

	for _, log := range store.RunLogs.List(v) {
		if !logs[log.ID] {
			todo.Add(store.RunLogs.Delete(log))
		}
	}

	return todo, again
}

// planEnd returns the changed record of a stack that has expired, or of a preview that is no longer wanted. Otherwise it
// returns nil.
func planEnd(v store.View, old *cluster.Stack, now time.Time) *cluster.Stack {
	s, f := new(*old), sourceOf(v, old)
	expired := !s.Expires.IsZero() && !s.Expires.After(now)

	switch {
	case s.Removing:
		return nil
	case expired && s.Revision == 0: // its deploy never began, so what has its name is not what was meant
		s.Expires = time.Time{}
	case expired, s.Preview != nil && (f == nil || !previewed(f, s.Preview.Branch)):
		s.Removing = true
	default:
		return nil
	}

	return s
}

// lastCommits returns the revisions of the commits whose logs are kept.
func lastCommits(h cluster.History) cluster.History {
	commits := h.Commits()
	return commits[max(0, len(commits)-maxLogs):]
}

// withJob returns the oldest revision whose job has to run or to be ended, or nil.
func withJob(h cluster.History) *cluster.Revision {
	at := slices.IndexFunc(h, func(r *cluster.Revision) bool { return r.Build != nil && !r.Build.Ended && r.Phase != cluster.Queued })
	if at < 0 {
		return nil
	}

	return h[at]
}

// obsolete reports whether the job of a build is no longer wanted. s may be nil.
func obsolete(v store.View, s *cluster.Stack, id string) bool {
	if f := sourceOf(v, s); f == nil || f.Draft || s.Removing || s.Seal == nil && !f.PushersAreAdmins {
		return true
	}

	newest := store.History(v, s.Name).Commits().Newest()
	return newest.Number == 0 || newest.Build.ID != id || newest.ConfigID == "" && newest.Phase != cluster.Building
}
