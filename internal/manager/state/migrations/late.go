package migrations

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop runs the late migrations, whose results a manager of the previous release could not use. It waits until the state
// has the current format, and sets cluster.Cluster.Converted when they are done.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Log     *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	return reconcile.Loop{
		Name: "migrations", Store: l.Store, Kinds: []store.Kind{store.KindCluster}, Propose: l.Propose, Log: l.Log,
		Plan: func(now time.Time) (todo reconcile.Todo, again time.Time) {
			if todo = planLate(now.UTC(), l.Store.View()); len(todo) > 0 {
				again = now
			}
			return todo, again
		},
	}.Run(ctx)
}

// planLate returns the writes of the first late migration that is not done. Other loops and users write meanwhile, so
// each group must be right by itself.
func planLate(now time.Time, v store.View) (todo reconcile.Todo) {
	if v.Format() < cluster.CurrentFormat || v.Cluster().Converted >= cluster.CurrentFormat {
		return nil
	}

	if todo = confineGrants(v); len(todo) > 0 {
		return todo
	}
	if todo = removeTaskOutput(v); len(todo) > 0 {
		return todo
	}
	if todo = convertHistories(now, v); len(todo) > 0 {
		return todo
	}
	if todo = removeOutcomeLabels(v); len(todo) > 0 {
		return todo
	}
	if todo = convertStacks(v); len(todo) > 0 {
		return todo
	}

	c := *v.Cluster()
	c.SpecVersion, c.Converted = c.UserVersion(), cluster.CurrentFormat
	todo.Add(store.PutCluster(&c))

	return todo
}
