// Package timeline records what happens in a swarm: problems of any length, boots, leaders, moved addresses, restores and
// deploys. The leader compares the state with the last entry about each subject, so no other loop writes entries, and a new
// leader goes on where the old one stopped.
package timeline

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// pollInterval is the time between two looks at the reports of nodes, which do not wake the loop.
const pollInterval = 10 * time.Second

// Loop keeps the timeline on the leader.
type Loop struct {
	Store    *store.Store
	Propose  reconcile.Propose
	NewID    func() string
	Problems problems.Source
	Log      *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	p := &planner{began: time.Now().UTC(), leader: l.Problems.Hostname, newID: l.NewID, seen: map[string]bool{}}
	return reconcile.Loop{
		Name: "timeline", Store: l.Store, Propose: l.Propose, Log: l.Log, Wake: l.Problems.Health.Changed(),
		Kinds: []store.Kind{store.KindCluster, store.KindNode, store.KindStack, store.KindTransfer},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			p.gaps = l.Problems.Gaps(v)
			return p.plan(now.UTC(), v, l.Problems.Find(v)), now.Truncate(pollInterval).Add(pollInterval)
		},
	}.Run(ctx)
}

// List returns the entries that a query selects, the oldest first.
func List(v store.View, q skepapi.TimelineQuery) []cluster.Happening {
	all := []cluster.Happening{}
	for _, e := range store.Timeline.List(v) {
		concerns := q.Stack == "" || e.Stack == q.Stack || e.Stack == "" && e.ServiceID == ""
		if concerns && (e.Ended.IsZero() || !e.Ended.Before(q.Since)) && (q.Until.IsZero() || !e.Time.After(q.Until)) {
			all = append(all, e.Happening)
		}
	}
	slices.SortStableFunc(all, func(a, b cluster.Happening) int { return a.Time.Compare(b.Time) })
	return all
}

// Removals returns the entries about removed nodes.
func Removals(v store.View) (all []cluster.Happening) {
	for _, e := range store.Timeline.List(v) {
		if e.Kind == cluster.HappenedRemoval {
			all = append(all, e.Happening)
		}
	}

	return all
}
