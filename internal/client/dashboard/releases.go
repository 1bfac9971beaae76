package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// releaseList is the tab Releases.
type releaseList struct {
	Rows     []release // the newest first
	Previews []previewRow
}

// previewRow is a preview with the release of its newest commit, which is nil if it has none.
type previewRow struct {
	gitStatus
	Release *release
}

// release is a revision as the dashboard shows it.
type release struct {
	*cluster.Revision
	Title, State, AskedBy string
	Mark                  overview.Mark
	Explanation           string
	// Irreversible means that it has migrated data without a backup.
	Irreversible bool

	Live, Newest bool
	// HasFile means that its content is kept, and that the client may read it.
	HasFile              bool
	CanAccept, CanCancel bool
	LastWords            string // the end of the output of a failed revision
	// Back has a button for each kind of rollback to the release.
	Back []rollbackButton
}

// rollbackButton is a form that rolls a stack back. Action is below the page of the stack.
type rollbackButton struct {
	Text, Action string
	Revision     int
}

const maxWithLogLines = 3 // failed releases whose logs are read

// historyOf returns the revisions of a stack.
func historyOf(ctx context.Context, s *source, name string) (skepapi.History, error) {
	return read[skepapi.History](ctx, s, stackRoute(name, "revisions"))
}

func readReleases(ctx context.Context, v *visit, s *stackView) (any, error) {
	history, err := historyOf(ctx, v.source, s.Name)
	if err != nil {
		return nil, err
	}

	var contents []revision.Content
	if s.Can.Change { // a content has the values of variables
		contents, _ = s.contents(ctx, v, history) // the page File shows the error
	}

	list := releaseList{Rows: releasesOf(s, history.Revisions, contents)}
	left := maxWithLogLines
	for i, r := range list.Rows {
		if r.Failure != nil && len(r.Obstacles()) == 0 && s.Can.Logs && left > 0 {
			lines := logLinesOf(v.source, s, r.Revision)
			list.Rows[i].LastWords = strings.Trim(r.LastWords+"\n"+lines, "\n")
			left--
		}
	}

	all, _ := read[[]gitStatus](ctx, v.source, pathFollows)
	for _, p := range previewsOf(all, s.Name) {
		row := previewRow{gitStatus: p}
		if len(p.Runs) > 0 {
			row.Release = new(newRelease(p.Runs, p.Runs.Newest()))
		}
		list.Previews = append(list.Previews, row)
	}

	return list, nil
}

// releasesOf returns the rows for the revisions of a stack, the newest first. contents are those that are kept.
func releasesOf(s *stackView, h cluster.History, contents []revision.Content) (all []release) {
	state := &plan.State{History: h, State: revision.State{Contents: contents}}
	live := liveRevision(h)
	held := h.Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Blocked })
	open := h.Find(func(r *cluster.Revision) bool { return !r.Phase.Ended() && !r.Phase.Serves() })

	for _, r := range slices.Backward(h) {
		row := newRelease(h, r)
		row.Live, row.Newest = r == live, r == h.Newest()
		row.HasFile = state.Content(r.ConfigID) != nil
		row.Back = rollbackButtons(state, r)

		if s.mayDecide(r) {
			row.CanAccept = r == held
			row.CanCancel = r == open && r.Phase != cluster.Restoring && r.Cause != cluster.ByAutoRollback
		}
		all = append(all, row)
	}

	return all
}

// mayDecide reports whether the client is offered to accept or cancel a revision. A client that is not trusted may
// decide about its own deploys, but the page does not know its name.
func (s *stackView) mayDecide(r *cluster.Revision) bool {
	byLimitedClient := r.Build == nil && r.Who != cluster.Root
	return s.Trusted || s.Can.Change && byLimitedClient
}

// newRelease describes a revision of a history, without its buttons.
func newRelease(h cluster.History, r *cluster.Revision) release {
	row := release{
		Revision: r, Title: titleOf(r), State: revision.Status(r), AskedBy: revision.Who(r), Mark: markOf(r),
		Explanation: strings.Join(revision.Explain(h, r), "\n"), Irreversible: revision.Irreversible(r),
	}
	if r.Failure != nil {
		row.LastWords = strings.Join(plainLines(r.Failure.Output), "\n")
	}

	return row
}

// Obstacles returns the parts of the failure of a commit, if a setting would remove one of them.
func (r release) Obstacles() []cluster.Obstacle { return obstaclesOf(r.Revision) }

// Risks returns the risks for which the release is held now.
func (r release) Risks() []cluster.Risk { return heldFor(r.Revision) }

// HasBuildLog reports whether the job of its commit has begun.
func (r release) HasBuildLog() bool { return r.Build != nil && !r.Entered(cluster.Building).IsZero() }

func obstaclesOf(r *cluster.Revision) []cluster.Obstacle {
	if r.Build == nil {
		return nil
	}

	return r.Build.Obstacles
}

// heldFor returns the risks for which a revision is held now. It keeps them after they were accepted.
func heldFor(r *cluster.Revision) []cluster.Risk {
	if r.Phase != cluster.Blocked {
		return nil
	}

	return r.Blocked
}

// titleOf returns the heading of a revision. Only the deploy of a commit is named after that commit, which is not to
// blame for what a value or a rollback does.
func titleOf(r *cluster.Revision) string {
	switch r.Cause {
	case cluster.ByCommit:
		return cmp.Or(r.Commit.Subject, "A new commit")
	case cluster.ByRollback, cluster.ByAutoRollback:
		if len(r.Restores) > 0 {
			return fmt.Sprintf("Back to revision %d with its data", r.BackTo)
		}
		return fmt.Sprint("Back to revision ", r.BackTo)
	}

	title := revision.Title(r)

	return strings.ToUpper(title[:1]) + title[1:]
}

// nameOf returns the number of a revision for a sentence, with the subject of the commit that has caused it.
func nameOf(r *cluster.Revision) string {
	if r.Cause == cluster.ByCommit && r.Commit.Subject != "" {
		return fmt.Sprintf("revision %d, “%s”", r.Number, r.Commit.Subject)
	}

	return fmt.Sprint("revision ", r.Number)
}

// markOf returns the condition of a revision.
func markOf(r *cluster.Revision) overview.Mark {
	switch {
	case r.Phase == cluster.Superseded, r.FailedWith(cluster.FailedCancelled):
		return overview.Off
	case r.Phase == cluster.Failed, r.Phase == cluster.Blocked:
		return overview.Bad
	case r.Phase.Serves() && !revision.Irreversible(r):
		return overview.Good
	}

	return overview.Busy
}

// liveRevision returns the revision that visitors get, or a zero one. A failed revision counts if it has stayed, unless
// none has ever served.
func liveRevision(h cluster.History) *cluster.Revision {
	if h.Find((*cluster.Revision).HasServed).Number == 0 {
		return &cluster.Revision{}
	}

	return h.Find(func(r *cluster.Revision) bool {
		stays := r.Phase == cluster.Failed && r.Applied && r.RolledBackBy == 0
		return r.Phase.Serves() || stays
	})
}

// rollbackButtons returns the rollbacks to a revision that the managers would accept.
func rollbackButtons(state *plan.State, r *cluster.Revision) (all []rollbackButton) {
	h, content := state.History, state.Content(r.ConfigID)
	if !r.Phase.Serves() || r.Cause == cluster.ByRestart || content == nil {
		return nil
	}

	last := h.Find(func(r *cluster.Revision) bool { return r.Applied && r.Cause != cluster.ByRestart })
	running := state.Content(last.ConfigID)
	withData := rollbackButton{"Roll back with data", "rollback-data", r.Number}

	switch {
	case r == last && r.BackTo != 0:
		// After several failed migrations the managers choose no data, and the user must choose the row whose data is good.
		if _, err := state.RollbackTarget(r.Stack, 0, cluster.OrderOptions{Data: true}); err != nil {
			return nil
		}
		withData.Revision, withData.Text = r.BackTo, "Restore its data too"
	case h.Reverted(r):
		all = append(all, rollbackButton{"Deploy with its migrations", "rollback-jobs", r.Number})
	case running == nil || !revision.EqualStacks(content.Stack, running.Stack):
		all = append(all, rollbackButton{"Roll back", "rollback", r.Number})
	}

	if _, err := plan.RestorePointsOf(h, withData.Revision); err == nil {
		all = append(all, withData)
	}

	return all
}
