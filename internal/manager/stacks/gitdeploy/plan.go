package gitdeploy

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	maxRuns   = 10 // that a stack keeps
	maxReason = 2000
	// Previews have their own limit of concurrent builds, so that they cannot delay production.
	maxBuilds, maxPreviewBuilds = 2, 1
)

// suspended reports whether stacks must stay as a backup had them.
func suspended(v store.View) bool {
	c := v.Cluster()
	return c == nil || c.Drill || c.Recovery != nil
}

var errSuspended = errs.Conflictf("the swarm is a drill or is being restored, and deploys no commits")

// queue adds a run to a copy of a stack, in place of one that has not begun.
func queue(s *cluster.Stack, branch, commit, id string, now time.Time) {
	run := cluster.GitRun{ID: id, Commit: commit, Branch: branch, Outcome: cluster.OutcomeQueued, Queued: now}
	runs := slices.DeleteFunc(slices.Clone(s.Runs), func(r cluster.GitRun) bool { return r.Outcome == cluster.OutcomeQueued })
	if len(runs) >= maxRuns { // a series of quick pushes must not displace the commits that were deployed
		at := max(0, slices.IndexFunc(runs[:len(runs)-2], func(r cluster.GitRun) bool { return r.Outcome == cluster.OutcomeSuperseded }))
		runs = slices.Delete(runs, at, at+1)
	}
	s.Head, s.Runs = commit, append(runs, run)
}

// poll is the answer of a repository.
type poll struct {
	git.Branches
	err   error
	now   time.Time
	newID func() string
	fits  func(store.Change) error // says whether the seals allow a change

	recovered bool // the poll before it failed
}

// due reports whether a stack needs a run of its branch's commit.
func (p poll) due(s *cluster.Stack, commit string) bool {
	return commit != s.Head || p.recovered && lastRun(s).Unreachable
}

// plan returns the changes of a followed stack and its previews. An answer without the followed branch counts as an
// error, since it may come from an empty or wrong repository, and an error changes no stack.
func (p poll) plan(v store.View, old *cluster.Stack) (changes []store.Change) {
	s, f := *old, *old.Follow
	p.recovered, f.KeyRefused = f.Err != "", errdefs.IsPermissionDenied(p.err)
	s.Follow, f.Polled, f.Err, f.Branch = &f, true, "", cmp.Or(f.Branch, p.Default)
	switch commit := p.Commits[f.Branch]; {
	case p.err != nil:
		f.Err = p.err.Error()
	case len(p.Commits) == 0:
		f.Err = "the repository is empty"
	case f.Branch == "":
		f.Err = "the repository has no default branch: name one with --branch"
	case commit == "":
		f.Err = fmt.Sprintf("the repository has no branch %q; its default is %q", f.Branch, p.Default)
	default:
		if p.due(&s, commit) {
			queue(&s, f.Branch, commit, p.newID(), p.now)
		}
		changes, f.Skipped = p.planPreviews(v, &s)
	}
	if f.Err = sanitize.Shorten(sanitize.Line(f.Err), 500); len(changes) > 0 || !reflect.DeepEqual(&s, old) {
		changes = append(changes, store.Stacks.Update(&s))
	}
	return changes
}

// plan marks the previews in grants, begins the runs and removals that are due, and deletes the logs of runs that are gone.
func plan(v store.View, now time.Time) (todo reconcile.Todo, again time.Time) {
	for _, c := range markGrants(v) {
		todo.Add(c)
	}
	var waiting []*cluster.Stack
	runs := map[string]bool{}
	free := map[bool]int{false: maxBuilds, true: maxPreviewBuilds} // by whether they are for previews
	for _, old := range store.Stacks.List(v) {
		for _, r := range old.Runs {
			runs[r.ID] = true
		}
		s, f, at := new(*old), sourceOf(v, old), slices.IndexFunc(old.Runs, cluster.GitRun.Open)
		expires := !s.Expires.IsZero()
		switch {
		case s.Removing:
		case expires && now.Before(s.Expires):
			again = reconcile.Sooner(again, s.Expires)
		case expires && len(s.Deploys) == 0: // its deploy never began, so what has its name is not what was meant
			s.Expires = time.Time{}
			todo.Add(store.Stacks.Update(s))
		case expires, s.Preview != nil && (f == nil || !previewed(f, s.Preview.Branch)):
			s.Removing = true
			todo.Add(store.Stacks.Update(s))
		case at < 0:
		case s.Runs[at].Outcome == cluster.OutcomeQueued:
			waiting = append(waiting, s)
		case !s.Last().Started.After(s.Runs[at].Started): // one that only waits for its tasks costs little
			free[s.Preview != nil]--
		}
	}
	slices.SortStableFunc(waiting, func(a, b *cluster.Stack) int { return lastRun(a).Queued.Compare(lastRun(b).Queued) })
	for _, s := range waiting {
		if free[s.Preview != nil]--; free[s.Preview != nil] >= 0 {
			s.Runs = slices.Clone(s.Runs)
			lastRun(s).Outcome, lastRun(s).Started = cluster.OutcomeDeploying, now.UTC()
			todo.Add(store.Stacks.Update(s))
		}
	}
	for _, log := range store.RunLogs.List(v) {
		if !runs[log.ID] {
			todo.Add(store.RunLogs.Delete(log))
		}
	}
	return todo, again
}

func lastRun(s *cluster.Stack) *cluster.GitRun { return &s.Runs[len(s.Runs)-1] }

// obsolete returns why a run of a stack is no longer wanted, or "".
func obsolete(v store.View, s *cluster.Stack, runID string) string {
	switch f := sourceOf(v, s); {
	case f == nil, s.Removing, s.Seal == nil && !f.PushersAreAdmins:
		return "the stack no longer follows the branch"
	case lastRun(s).ID != runID:
		return fmt.Sprintf("a later run deploys %.7s", lastRun(s).Commit)
	}
	return ""
}

// writing reports whether a deploy has just begun to write its services. Stopping it would leave two versions side by side.
func writing(s *cluster.Stack, now time.Time) bool {
	return s != nil && s.Open != nil && !s.Open.Renewed.IsZero() && now.Sub(s.Last().Started).Abs() < cluster.DeployLease
}
