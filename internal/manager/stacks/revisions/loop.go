package revisions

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
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// failureAge is how long a failed revision is a condition. It may be repaired without another deploy, unless the
	// stack has only a part of it.
	failureAge = 24 * time.Hour
	slowAge    = 30 * time.Minute // of a revision that is a condition because it does not end
)

// Loop carries out revisions.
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
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	defer l.report(time.Now(), nil)
	workers := reconcile.NewWorkers()
	defer workers.Close()
	ctx, cancel := context.WithCancel(ctx) // only this ends a driver, whose write might otherwise arrive late
	defer cancel()

	return reconcile.Loop{
		Name: "revisions", Store: l.Store, Propose: l.Propose, Log: l.Log,
		Kinds: []store.Kind{store.KindStack}, Wake: workers.Ended, // a ledger writes the record with each revision
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			l.startDrivers(ctx, now, workers)
			return nil, time.Time{}
		},
	}.Run(ctx)
}

// startDrivers gives each stack with a current revision a driver, and reports the problems of all.
func (l *Loop) startDrivers(ctx context.Context, now time.Time, workers *reconcile.Workers) {
	v := l.Store.View()
	work, histories := map[string]func(context.Context){}, map[string]cluster.History{}

	for _, s := range store.Stacks.List(v) {
		h := store.History(v, s.Name)
		if s.Temporary == nil { // the stack that it serves reports its failure
			histories[s.Name] = h
		}
		if h.Current().Number != 0 {
			work[s.Name] = func(context.Context) { l.drive(ctx, s.Name) }
		}
	}

	workers.Sync(ctx, work)
	l.report(now, histories)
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
