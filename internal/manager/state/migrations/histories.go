package migrations

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// outcomeLabel was on the config of a revision that had failed or was unfinished.
const outcomeLabel = "skep.stack.outcome"

// Clients of earlier releases chose the numbers of revisions, and store.History tries each one from the first to the last.
const maxNumber, maxSpan = 1 << 30, 10_000

// The limit of cluster.Stack.Served, and the length of its elements.
const maxServed, servedDigits = 500, 10

// formerStack is what an earlier release has stored about the history of a stack.
type formerStack struct {
	*cluster.Stack
	v   store.View
	now time.Time

	configs []*cluster.Config // of its revisions, the newest last
	deploys []formerDeploy
	open    formerOpen
	runs    []formerRun
}

// convertHistories returns a group for each stack whose history is that of an earlier release.
func convertHistories(now time.Time, v store.View) (todo reconcile.Todo) {
	configs := revisionConfigs(v)
	for _, s := range store.Stacks.List(v) {
		if _, found := configs[s.Name]; !found && !s.Converted() {
			configs[s.Name] = nil
		}
	}

	for _, name := range slices.Sorted(maps.Keys(configs)) {
		s := cmp.Or(store.Stacks.Get(v, name), &cluster.Stack{Name: name})
		if s.Revision != 0 {
			continue
		}

		former := &formerStack{
			Stack: s, v: v, now: now, configs: configs[name],
			deploys: decoded[[]formerDeploy](s.Deploys), open: decoded[formerOpen](s.Open), runs: decoded[[]formerRun](s.Runs),
		}
		todo.Add(former.changes()...)
	}

	return todo
}

// revisionConfigs returns the configs of revisions by their stacks, the newest last.
func revisionConfigs(v store.View) map[string][]*cluster.Config {
	byStack := map[string][]*cluster.Config{}
	for _, c := range store.Configs.List(v) {
		// Only a client with rights for the stack can give a config this name.
		stack, n := c.Spec.Labels[cluster.LabelStack], numberOf(c)
		if stack != "" && n > 0 && n <= maxNumber && c.Spec.Name == cluster.RevisionName(stack, n) {
			byStack[stack] = append(byStack[stack], c)
		}
	}

	for _, all := range byStack {
		slices.SortFunc(all, func(a, b *cluster.Config) int { return numberOf(a) - numberOf(b) })
	}

	return byStack
}

// numberOf returns the number of the revision in a config, or 0.
func numberOf(c *cluster.Config) int {
	n, _ := strconv.Atoi(c.Spec.Labels[labels.StackRevision])
	return n
}

// changes returns the writes that replace the former history with revisions.
func (f *formerStack) changes() (changes []store.Change) {
	h := f.history()
	for _, r := range h {
		changes = append(changes, store.Revisions.Create(r))
		if r.Phase != cluster.Queued {
			continue
		}
		if log := store.RunLogs.Get(f.v, r.Build.ID); log != nil { // its next job writes one
			changes = append(changes, store.RunLogs.Delete(log))
		}
	}

	changes = append(changes, f.timelineChanges(h)...)

	s := *f.Stack
	s.FormerHistory, s.Served = cluster.FormerHistory{}, f.served(h)
	if len(h) > 0 {
		s.Oldest, s.Revision = h[0].Number, h.Newest().Number
	}
	if len(f.configs) == 0 && len(f.deploys) > 0 && !s.Removing { // a user has removed it, and the next one must not expire
		s.Expires = time.Time{}
	}
	if f.wasRemoved() {
		s.Follow, s.Removed = new(*s.Follow), f.now
		s.Follow.Paused = true
	}

	if store.Stacks.Get(f.v, s.Name) == nil {
		return append(changes, store.Stacks.Create(&s))
	}

	return append(changes, store.Stacks.Update(&s))
}

// wasRemoved reports whether a user has removed a stack that follows git. Under earlier releases the next push brought it
// back. It does not count if a commit has been tried or asked for since.
func (f *formerStack) wasRemoved() bool {
	if f.Follow == nil || f.Follow.Draft || len(f.runs) == 0 || len(f.configs) > 0 {
		return false
	}

	last := f.runs[len(f.runs)-1]
	deployed := !last.open() && (last.Revision != 0 || last.Outcome == outcomeServed)
	asked := f.Head == "" && !f.Follow.Paused
	isOwn := func(s *cluster.Service) bool { return s.Spec.Labels[cluster.LabelStack] == f.Name }

	return deployed && !asked && !slices.ContainsFunc(f.v.Services(), isOwn)
}

// timelineChanges returns the writes that keep the timeline from listing a deploy twice. It knows a revision by the time at
// which that began, and one from a commit now begins before its build.
func (f *formerStack) timelineChanges(h cluster.History) (changes []store.Change) {
	stamp := func(t time.Time) string { return strconv.FormatInt(t.UnixNano(), 10) }

	for _, old := range store.Timeline.List(f.v) {
		number, found := strings.CutPrefix(old.Key, "deploy/"+f.Name+"/")
		if !found {
			continue
		}

		r := h.Find(func(r *cluster.Revision) bool { return strconv.Itoa(r.Number) == number })
		if r.Build != nil && old.State == stamp(r.Entered(cluster.Waiting)) {
			e := *old
			e.State = stamp(r.Began())
			changes = append(changes, store.Timeline.Update(&e))
		}
	}

	return changes
}

// history returns the revisions of the stack. Those that it had keep their numbers.
func (f *formerStack) history() (h cluster.History) {
	for _, c := range f.configs {
		h = append(h, f.revisionOf(c, h.Newest()))
	}
	if live := h.Live(); live.Number != 0 {
		for _, risk := range decoded[[]cluster.Risk](f.Risks) {
			live.Remarks = append(live.Remarks, risk.Text)
		}
	}

	h = append(f.earlierRuns(h), h...)
	h = f.withUnknownMigrations(h)
	for _, r := range f.laterRuns() {
		r.Number = h.Newest().Number + 1
		h = append(h, r)
	}

	newest := h.Newest().Number
	h = slices.DeleteFunc(h, func(r *cluster.Revision) bool { return newest-r.Number > maxSpan })

	return h[max(0, len(h)-cluster.MaxRevisions):]
}

// withUnknownMigrations marks the revisions before a restore point of which it is not known whether they have migrated,
// also those that were not kept. A rollback to an earlier revision then does not take that point for its data.
func (f *formerStack) withUnknownMigrations(h cluster.History) (all cluster.History) {
	last := h.Find((*cluster.Revision).BackedUp).Number

	for i, r := range h {
		all = append(all, r)
		if r.Number >= last {
			continue
		}

		r.Migrates = r.Migrates || r.Phase == cluster.Served && !f.recorded(r.ConfigID).Progress.Planned
		if next := h[i+1]; next.Number > r.Number+1 {
			lost := &cluster.Revision{
				Stack: f.Name, Number: r.Number + 1, Cause: cluster.ByHand, Who: cluster.UnknownWriter, Applied: true, Migrates: true,
			}
			lost.Fail(cluster.Failure{Code: cluster.FailedInterrupted, Detail: "its record was not kept"}, next.Began())
			all = append(all, lost)
		}
	}

	return all
}

// served returns the value of cluster.Stack.Served.
func (f *formerStack) served(h cluster.History) (all []string) {
	var commits []string
	if n := len(f.configs); n > 0 {
		commits = decoded[formerContent](f.configs[n-1].Spec.Data).Served
	}
	for _, run := range f.runs {
		if run.Outcome == outcomeServed {
			commits = append(commits, run.Commit)
		}
	}
	for _, r := range h {
		if r.Phase == cluster.Served {
			commits = append(commits, r.Commit.ID)
		}
	}

	for _, commit := range commits[max(0, len(commits)-2*maxServed):] {
		if short := commit[:min(len(commit), servedDigits)]; short != "" && !slices.Contains(all, short) {
			all = append(all, short)
		}
	}

	return all[max(0, len(all)-maxServed):]
}

// removeOutcomeLabels returns the writes that remove a label which clients could no longer copy to a new config.
func removeOutcomeLabels(v store.View) (todo reconcile.Todo) {
	for _, old := range store.Configs.List(v) {
		if _, found := old.Spec.Labels[outcomeLabel]; !found {
			continue
		}

		c := *old
		c.Spec = new(*old.Spec)
		c.Spec.Labels = maps.Clone(old.Spec.Labels)
		delete(c.Spec.Labels, outcomeLabel)
		todo.Add(store.Configs.Update(&c))
	}

	return todo
}
