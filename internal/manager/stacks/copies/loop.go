package copies

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Loop checks the backups of stacks, and ends the temporary stacks that have served their purpose.
type Loop struct {
	API     *API
	Store   *store.Store
	Propose reconcile.Propose
	Health  *health.Board
	Log     *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	defer l.Health.Replace(health.RestoreCheck, nil)
	workers := reconcile.NewWorkers()
	defer workers.Close()

	earliest := time.Now().Add(measureTime)
	plan := func(now time.Time) (reconcile.Todo, time.Time) {
		v := l.Store.View()
		todo, again := endTemporaries(now, v)

		work := map[string]func(context.Context){}
		switch stack, due := nextCheck(v, earliest); {
		case stack == "":
		case due.After(now):
			again = reconcile.Sooner(again, due)
		default:
			work[stack] = func(ctx context.Context) { l.beginCheck(ctx, stack) }
		}
		workers.Sync(ctx, work)
		l.Health.Replace(health.RestoreCheck, failedChecks(v))

		return todo, again
	}

	return reconcile.Loop{
		Name: "copies", Store: l.Store, Propose: l.Propose, Log: l.Log, Wake: workers.Ended, Plan: plan,
		Kinds: []store.Kind{store.KindStack, store.KindCluster, store.KindService, store.KindBackup},
	}.Run(ctx)
}

// endTemporaries returns the writes of endTemporary for all stacks, and when to look again.
func endTemporaries(now time.Time, v store.View) (todo reconcile.Todo, again time.Time) {
	for _, s := range store.Stacks.List(v) {
		if s.Temporary == nil {
			continue
		}

		again = now.Add(time.Minute)
		if changes := endTemporary(revisions.NewLedger(now, v, s.Name)); len(changes) > 0 {
			todo.Add(changes...)
		}
	}

	return todo, again
}

// endTemporary returns the writes that begin the removal of a temporary stack, once it has served its purpose.
func endTemporary(l *revisions.Ledger) []store.Change {
	t := l.Stack.Temporary
	if t == nil || l.Stack.Removing {
		return nil
	}

	if t.Check {
		if !endCheck(l) {
			return nil
		}
	} else if r := store.History(l.View, t.For).Current(); r.Copy != nil && r.Copy.Via == l.Stack.Name && !r.Applied {
		return nil
	}

	l.Stack.Removing = true

	return l.Changes()
}
