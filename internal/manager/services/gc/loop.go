package gc

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop deletes what is no longer needed. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Log     *slog.Logger
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	mem := newMemory()
	return reconcile.Loop{
		Name: "gc", Store: l.Store, Log: l.Log,
		Kinds:   []store.Kind{store.KindCluster, store.KindNetwork, store.KindService, store.KindTask, store.KindNode},
		Propose: l.Propose,
		Plan:    func(now time.Time) (reconcile.Todo, time.Time) { return mem.Plan(now, l.Store.View()) },
		Failed:  func() { mem = newMemory() }, // check everything again after a failed write
	}.Run(ctx)
}
