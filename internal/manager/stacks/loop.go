package stacks

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// failureAge is how long a failed revision is a condition. It may be repaired without another deploy, unless the
	// stack has only a part of it.
	failureAge = 24 * time.Hour
	slowAge    = 30 * time.Minute // of a revision that is a condition because it does not end
)

// Loop carries out revisions, stops the tasks that a sealed stack had before its seal, follows the removal of stacks, and
// checks their backups.
type Loop struct {
	API     *API
	Store   *store.Store
	Propose reconcile.Propose
	Volumes *volumes.API
	// Tail returns the last lines of a task's log, or "". It may be nil.
	Tail     func(ctx context.Context, task string) string
	Problems func(time.Time, store.View) []skepapi.ProblemStatus
	// LoadDump loads a dump into a service of an isolated copy. output is the end of what a failed command has written.
	LoadDump func(ctx context.Context, serviceID, dumpID string) (output string, _ error)
	Health   *health.Board
	Log      *slog.Logger

	elected time.Time
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	l.elected = time.Now()
	defer l.report(time.Now(), nil)
	defer l.Health.Replace(health.RestoreCheck, nil)
	workers := reconcile.NewWorkers()
	defer workers.Close()
	ctx, cancel := context.WithCancel(ctx) // only this ends a driver, whose write might otherwise arrive late
	defer cancel()

	return reconcile.Loop{
		Name: "stacks", Store: l.Store,
		Kinds: []store.Kind{
			store.KindStack, store.KindConfig, store.KindCluster, store.KindService, store.KindBackup, store.KindLocalVolume, store.KindNode,
		},
		Wake: workers.Ended, Propose: l.Propose, Log: l.Log,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) { return l.pass(ctx, now, workers) },
	}.Run(ctx)
}

func (l *Loop) pass(ctx context.Context, now time.Time, workers *reconcile.Workers) (todo reconcile.Todo, again time.Time) {
	v := l.Store.View()
	work, histories := map[string]func(context.Context){}, map[string]cluster.History{}

	hasContent := map[string]bool{}
	for _, c := range store.Configs.List(v) {
		if c.Spec.Labels[labels.StackRevision] != "" {
			hasContent[c.Spec.Labels[cluster.LabelStack]] = true
		}
	}

	hasServices := map[string]bool{}
	for _, s := range v.Services() {
		hasServices[s.Spec.Labels[cluster.LabelStack]] = true
	}

	for _, s := range store.Stacks.List(v) {
		if s.Seal != nil {
			again = reconcile.Sooner(again, stopUnsealed(now, v, s, &todo))
		}

		h := store.History(v, s.Name)
		if s.Temporary == nil { // the stack that it serves reports its failure
			histories[s.Name] = h
		} else {
			again = reconcile.Sooner(again, now.Add(time.Minute))
		}
		if h.Current().Number != 0 {
			work[s.Name] = func(context.Context) { l.drive(ctx, s.Name) }
		}

		changes := planRemoval(now, v, s, hasServices[s.Name])
		if len(changes) == 0 && s.Temporary != nil {
			changes = endTemporary(NewLedger(now, v, s.Name))
		}
		if len(changes) == 0 && h.Current().Number == 0 && !hasContent[s.Name] {
			changes = forgetRemoved(NewLedger(now, v, s.Name))
		}
		if len(changes) > 0 {
			todo.Add(changes...)
		}
	}

	switch stack, due := nextCheck(v, l.elected.Add(measureTime)); {
	case stack == "":
	case due.After(now):
		again = reconcile.Sooner(again, due)
	default:
		work["check of "+stack] = func(ctx context.Context) { l.beginCheck(ctx, stack) }
	}

	workers.Sync(ctx, work)
	l.report(now, histories)
	l.Health.Replace(health.RestoreCheck, failedChecks(v))

	return todo, again
}

// forgetRemoved returns the writes for a stack without contents. Once it has been removed, its revisions go, and its
// record too unless it has settings or data. Commits that were never built stay while it follows git.
func forgetRemoved(l *Ledger) []store.Change {
	ranContent := func(r *cluster.Revision) bool { return r.ConfigID != "" }
	removed := slices.ContainsFunc(l.History, ranContent)
	if !removed && len(servicesOf(l.v, l.Stack.Name)) > 0 && len(l.History) > 0 { // Docker's commands have deployed it
		return nil
	}

	follows := l.Stack.Follow != nil || l.Stack.Preview != nil
	l.History = slices.DeleteFunc(l.History, func(r *cluster.Revision) bool {
		return r.Build == nil || r.Build.Ended && (removed || !follows) || !follows && !r.Phase.Unbuilt()
	})
	l.Stack.Revision = l.History.Newest().Number

	if removed && !l.Stack.Removing { // a user has removed it, and the next stack of this name must not expire
		l.Stack.Expires = time.Time{}
	}

	changes := l.Changes()
	hasDatabase := slices.ContainsFunc(store.LayerDatabases(l.v), func(d store.DatabaseOn) bool { return d.Stack == l.Stack.Name })
	hasData := hasDatabase || (l.Stack.IsRemoved() || l.Stack.IsClosed()) && store.Occupied(l.v, l.Stack.Name)
	hasPurge := l.Stack.Purge.Active() || l.Stack.Purge != nil && hasObjects(l.v, l.Stack.Name)
	if len(l.History) > 0 || l.Stack.Configured() || hasData || hasPurge {
		return changes
	}

	changes = slices.DeleteFunc(changes, func(c store.Change) bool { return c.Kind == store.KindStack })
	return append(changes, store.Stacks.Delete(l.Stack))
}

// report sets the conditions of stacks from their histories. Package gitdeploy reports the commits that fail or are held.
func (l *Loop) report(now time.Time, histories map[string]cluster.History) {
	failed, held, slow := map[string]string{}, map[string]string{}, map[string]string{}

	for name, h := range histories {
		describe := func(r *cluster.Revision) string {
			return fmt.Sprintf("revision %d: %s", r.Number, cmp.Or(revision.ExplainInLine(h, r), "its services are not ready"))
		}

		r, undone := h.Trouble(), cmp.Or(store.Stacks.Get(l.Store.View(), name), &cluster.Stack{}).Undone
		partial := r.Applied && r.RolledBackBy == 0 && slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return !w.Done })
		switch {
		case r.Phase == cluster.Blocked && r.Build == nil:
			held[name] = describe(r)
		case r.Phase == cluster.Failed && r.ConfigID != "" && (now.Sub(r.Settled()) < failureAge || partial) && !replaced(h, r):
			failed[name] = describe(r)
		case len(undone) > 0 && h.Live().Number != 0 && !h.Current().Phase.UnderWay(): // the former values may have leaked
			failed[name] = revision.ExplainUndoneValues(undone)
		}

		if r := h.Current(); r.Phase.UnderWay() && now.Sub(r.Entered(cluster.Waiting)) > slowAge {
			slow[name] = describe(r)
		}
	}

	l.Health.Replace(health.Deploy, failed)
	l.Health.Replace(health.DeployRisk, held)
	l.Health.Replace(health.DeploySlow, slow)
}

// replaced reports whether a user's next attempt after a failed revision is under way.
func replaced(h cluster.History, failed *cluster.Revision) bool {
	current := h.Current()
	return current.Number > failed.Number && current.Cause != cluster.ByAutoRollback && current.Cause != cluster.ByRestart
}
