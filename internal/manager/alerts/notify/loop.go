// Package notify tells receivers when a problem begins and when it ends.
//
// A problem of package problems that lasts becomes an alert in the store,
// together with the receivers that are due. Each delivery is recorded before the next one to that receiver begins, so a new
// leader repeats at most one message. Only the absence of a leader is reported by the other managers; see Leaderless.
package notify

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop opens and ends alerts on the leader.
type Loop struct {
	Store    *store.Store
	Propose  reconcile.Propose
	NewID    func() string
	Problems problems.Source
	Log      *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	p := &planner{began: time.Now(), newID: l.NewID, seen: map[string]sighting{}}
	return reconcile.Loop{
		Name: "alert", Store: l.Store, Propose: l.Propose, Log: l.Log,
		Kinds: []store.Kind{store.KindCluster, store.KindNode, store.KindReceiver, store.KindMute},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			gaps := l.Problems.Gaps(v) // first, so that no result falls between the two calls
			todo := p.plan(now, v, l.Problems.Find(v), gaps)

			// The loop polls, since a change of a condition does not wake it.
			return todo, now.Add(min(max(problems.DelayOf(v)/12, time.Second/2), 10*time.Second))
		},
	}.Run(ctx)
}
