package allocate

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop assigns addresses and ports. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Log     *slog.Logger
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	ledger := newLedger()
	return reconcile.Loop{
		Name: "allocate", Store: l.Store, Log: l.Log,
		Kinds:   []store.Kind{store.KindCluster, store.KindNetwork, store.KindService, store.KindTask, store.KindNode, store.KindStack},
		Propose: l.Propose,
		Plan: func(time.Time) (reconcile.Todo, time.Time) {
			todo, ready := ledger.Plan(l.Store.View())
			for _, r := range ledger.refusals {
				l.Log.Warn("cannot assign addresses or ports, will retry", r.kind, r.name, "err", r.reason)
			}
			if len(ready) > 0 {
				l.Store.ObserveAll(ready)
			}
			return todo, time.Time{}
		},
	}.Run(ctx)
}
