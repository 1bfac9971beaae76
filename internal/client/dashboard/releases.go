package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// release is a run of a commit, a revision, or both.
type release struct {
	deploy.Revision                 // zero if the run has made none
	Run             *cluster.GitRun // nil for a deploy by hand, and for a rollback
	Title, By       string
	At              time.Time
	Outcome         cluster.Outcome
	State, Reason   string
	Live            bool
	LastWords       string // the end of the output of a failed release
	// Back has a button for each kind of rollback to the release.
	Back []rollbackButton
}

// rollbackButton is a form that rolls a stack back. Action is below the page of the stack.
type rollbackButton struct {
	Text, Action string
	Revision     int
}

// ID identifies the release on its page.
func (r release) ID() string {
	if r.Run != nil {
		return r.Run.ID
	}
	return "revision-" + strconv.Itoa(r.Number)
}

// nameOf returns the number of a revision for a sentence, with the subject of its commit if that is known.
func (g gitStatus) nameOf(d cluster.Deploy) string {
	if subject := g.runOf(d.Commit).Subject; subject != "" {
		return fmt.Sprintf("revision %d, “%s”", d.Revision, subject)
	}
	return fmt.Sprint("revision ", d.Revision)
}

// releaseList is the tab Releases.
type releaseList struct {
	Rows     []release // the newest first
	Previews []gitStatus
}

const maxWithLastWords = 3 // failed releases

func readReleases(ctx context.Context, v *visit, s *stackView) (any, error) {
	var revisions []deploy.Revision
	if s.Can.Change { // a revision has the values of variables
		revisions, _ = s.revisions(ctx, v) // the page File shows the error
	}
	revisions = slices.Clone(revisions)
	for _, d := range s.Deploys.History { // the history may be newer than the revisions, which are cached for longer
		if at := slices.IndexFunc(revisions, func(r deploy.Revision) bool { return r.Number == d.Revision }); at >= 0 {
			revisions[at].Deploy = d
		} else {
			revisions = slices.Insert(revisions, 0, deploy.Revision{Number: d.Revision, Made: d.Started, Deploy: d})
		}
	}
	all, _ := read[[]gitStatus](ctx, v.source, pathFollows)
	list := releaseList{Rows: releasesOf(s.application, revisions), Previews: previewsOf(all, s.Name)}
	left := maxWithLastWords
	for i, r := range list.Rows {
		if r.State == string(cluster.OutcomeFailed) && (r.Run == nil || len(r.Run.Obstacles) == 0) && s.Can.Logs && left > 0 {
			list.Rows[i].LastWords = lastWords(v.source, s, r)
			left--
		}
	}
	return list, nil
}

// releasesOf merges the runs of an application with its revisions. Both revisions and the result are sorted newest first.
func releasesOf(a application, revisions []deploy.Revision) (all []release) {
	for _, run := range slices.Backward(a.Git.Runs) {
		r := release{Run: &run, Title: run.Subject, By: run.Author, At: run.Queued, Outcome: run.Outcome, State: run.State(), Reason: run.Reason}
		// A run that changes nothing after a rollback has the number of the rollback's revision. The two are not merged,
		// so that the rollback keeps its own row.
		if at := slices.IndexFunc(revisions, func(x deploy.Revision) bool { return x.Number == run.Revision && x.Deploy.BackTo == 0 }); at >= 0 {
			r.Revision = revisions[at]
		}
		r.Commit, r.Title = run.Commit, cmp.Or(r.Title, "A new commit")
		if run.Open() && r.Deploy.Outcome.Pending() {
			r.State, r.Reason = string(r.Deploy.Outcome), r.Deploy.Reason
		}
		all = append(all, r)
	}
	for _, revision := range revisions {
		if !slices.ContainsFunc(all, func(r release) bool { return r.Number == revision.Number }) {
			all = append(all, releaseWithoutRun(a, revision))
		}
	}
	slices.SortStableFunc(all, func(a, b release) int {
		if a.Number != 0 && b.Number != 0 && a.Number != b.Number { // a run may wait for the rollback of the one before it
			return b.Number - a.Number
		}
		return b.At.Compare(a.At)
	})
	live := a.Live().Revision
	state := &deploy.State{Revisions: slices.Clone(revisions)}
	slices.Reverse(state.Revisions)
	seen := map[int]bool{0: true} // several runs may have one revision, and 0 stands for a run without any
	for i := range all {
		if r := &all[i]; !seen[r.Number] {
			seen[r.Number], r.Live = true, r.Number == live
			r.Back = rollbackButtons(*r, state, a.Deploys.History)
		}
	}
	return all
}

// releaseWithoutRun returns the release for a revision that no known run has made, such as a deploy by hand or a rollback.
func releaseWithoutRun(a application, revision deploy.Revision) release {
	d := revision.Deploy
	r := release{Revision: revision, By: d.Author, At: revision.Made, Reason: d.Reason}
	r.Outcome = cmp.Or(d.Outcome, revision.Outcome())
	r.Commit, r.State = cmp.Or(d.Commit, r.Commit), string(r.Outcome)
	if r.By == cluster.JobClient(a.Name) { // the job that deploys commits is not shown as an author
		r.By = ""
	}
	if r.By != "" { // a user may have deployed the revision again, long after it was made
		r.At = d.Started
	}
	subject := a.Git.runOf(r.Commit).Subject
	if r.Title = cmp.Or(revision.Note, subject, "A deploy"); d.BackTo != 0 {
		r.Title = "Back to revision " + strconv.Itoa(d.BackTo)
		if len(d.Progress.Restores) > 0 {
			r.Title += " with its data"
		}
		r.Title = strings.TrimSuffix(r.Title+": "+subject, ": ")
	}
	return r
}

// rollbackButtons returns the rollbacks to a release that the managers would accept.
func rollbackButtons(r release, state *deploy.State, history []cluster.Deploy) (all []rollbackButton) {
	withData := rollbackButton{"Roll back with data", "rollback-data", r.Number}
	switch {
	case r.Outcome == cluster.OutcomeFailed, r.Outcome == cluster.OutcomeUnfinished, r.Outcome.Pending():
		return nil
	case r.Number == state.Newest().Number:
		// The newest revision has a button only if it is a rollback that has not restored the data. After several failed
		// migrations CheckDataOf refuses that too, and the user must choose the row whose data is good.
		rollbackWithoutData := r.Deploy.BackTo != 0 && !deploy.Restored(r.Deploy)
		if !rollbackWithoutData || state.CheckDataOf(r.Deploy.BackTo) != nil {
			return nil
		}
		withData.Revision, withData.Text = r.Deploy.BackTo, "Restore its data too"
	case state.Undone(r.Revision): // the data was restored to a time before its migrations
		all = append(all, rollbackButton{"Deploy with its migrations", "rollback-jobs", r.Number})
	case r.Stack == nil || !deploy.EqualStacks(r.Stack, state.Newest().Stack): // Stack is nil if only the history has the revision
		all = append(all, rollbackButton{"Roll back", "rollback", r.Number})
	}
	if _, err := deploy.RestoresFor(history, withData.Revision); err == nil {
		all = append(all, withData)
	}
	return all
}
