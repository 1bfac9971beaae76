// Package localca is the gateway's local CA. It writes a certificate into the storage of the gateways for each host
// name whose route asks for one, and renews it. The leader runs it, so that the root's key stays on managers.
package localca

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop creates the root and the certificates.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Log     *slog.Logger
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	var p planner
	var lastError string
	return reconcile.Loop{
		Name: "localca", Store: l.Store, Log: l.Log, Propose: l.Propose,
		Kinds: []store.Kind{store.KindService, store.KindSecret, store.KindGatewayFile},
		// Each write wakes the loop, and the pass that follows every minute is soon enough for renewals.
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			todo, err := p.plan(l.Store.View(), now)
			if err == nil {
				lastError = ""
			} else if err.Error() != lastError {
				lastError = err.Error()
				l.Log.Error("the local CA cannot issue certificates", "component", "localca", "err", err)
			}
			return todo, time.Time{}
		},
	}.Run(ctx)
}
