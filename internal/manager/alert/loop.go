package alert

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Loop opens and ends alerts on the leader.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	Health  *health.Board
	Log     *slog.Logger
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	p := &planner{began: time.Now(), newID: l.NewID, seen: map[string]sighting{}}
	return reconcile.Loop{
		Name: "alert", Store: l.Store, Propose: l.Propose, Log: l.Log,
		Kinds: []store.Kind{store.KindCluster, store.KindNode, store.KindReceiver, store.KindMute},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			// The loop polls, since a change of l.Health does not wake it.
			return p.plan(now, v, findProblems(v, l.Health.List())), now.Add(min(max(delayOf(v)/12, time.Second/2), 10*time.Second))
		},
	}.Run(ctx)
}
