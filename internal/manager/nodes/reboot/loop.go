package reboot

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Loop reboots nodes. The leader runs it.
type Loop struct {
	Store    *store.Store
	Propose  reconcile.Propose
	NodeID   string // of this manager
	Problems func(time.Time, store.View) []skepapi.ProblemStatus
	Log      *slog.Logger
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	logged := map[string]cluster.Reboot{}
	return reconcile.Loop{
		Name: "reboot", Store: l.Store, Log: l.Log, Propose: l.Propose, Kinds: []store.Kind{store.KindNode, store.KindCluster},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			for _, n := range v.Nodes() {
				if r, last := n.Reboot, logged[n.ID]; r.Phase != last.Phase || r.Err != last.Err {
					logged[n.ID] = r
					l.Log.Info("reboot of a node", "node", n.ID, "hostname", n.Hostname(), "phase", r.Phase, "err", r.Err)
				}
			}
			return Plan(now, v, l.NodeID, func() []skepapi.ProblemStatus { return l.Problems(now, v) })
		},
	}.Run(ctx)
}
