package stacks

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Loop follows the removal of stacks, and stops the tasks that a sealed stack had before its seal.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Log     *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	return reconcile.Loop{
		Name: "stacks", Store: l.Store, Propose: l.Propose, Log: l.Log,
		Kinds: []store.Kind{
			store.KindStack, store.KindConfig, store.KindCluster, store.KindService, store.KindBackup,
			store.KindLocalVolume, store.KindNode,
		},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) { return planRecords(now, l.Store.View()) },
	}.Run(ctx)
}

// planRecords returns the writes that the records of all stacks need, and when to plan again.
func planRecords(now time.Time, v store.View) (todo reconcile.Todo, again time.Time) {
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

		changes := planRemoval(now, v, s, hasServices[s.Name])
		if len(changes) == 0 && !hasContent[s.Name] && store.History(v, s.Name).Current().Number == 0 {
			changes = forgetRemoved(revisions.NewLedger(now, v, s.Name))
		}
		if len(changes) > 0 {
			todo.Add(changes...)
		}
	}

	return todo, again
}

// forgetRemoved returns the writes for a stack without contents. Once it has been removed, its revisions go, and its
// record too unless it has settings or data. Commits that were never built stay while it follows git.
func forgetRemoved(l *revisions.Ledger) []store.Change {
	ranContent := func(r *cluster.Revision) bool { return r.ConfigID != "" }
	removed := slices.ContainsFunc(l.History, ranContent)
	deployedByDocker := !removed && len(store.ServicesOf(l.View, l.Stack.Name)) > 0 && len(l.History) > 0
	if deployedByDocker {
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
	hasDatabase := slices.ContainsFunc(store.LayerDatabases(l.View), func(d store.DatabaseOn) bool {
		return d.Stack == l.Stack.Name
	})
	hasVolumes := (l.Stack.IsRemoved() || l.Stack.IsClosed()) && store.Occupied(l.View, l.Stack.Name)
	hasData := hasDatabase || hasVolumes
	hasPurge := l.Stack.Purge.Active() || l.Stack.Purge != nil && store.HasObjects(l.View, l.Stack.Name)
	if len(l.History) > 0 || l.Stack.Configured() || hasData || hasPurge {
		return changes
	}

	changes = slices.DeleteFunc(changes, func(c store.Change) bool { return c.Kind == store.KindStack })
	return append(changes, store.Stacks.Delete(l.Stack))
}
