package hooks

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Tail returns the last lines of a task's log, or "" if they cannot be read.
type Tail func(ctx context.Context, task string) string

// tailTime limits the wait for the node of a task.
const tailTime = 3 * time.Second

// Loop runs the commands before and after updates. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string // ids of jobs
	Tail    Tail          // may be nil
	// CheckRollback returns an error if a service cannot return to its previous spec. It may be nil.
	CheckRollback func(store.View, *cluster.Service) error
	Log           *slog.Logger
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	tail := func(task string) string {
		if l.Tail == nil {
			return ""
		}
		ctx, cancel := context.WithTimeout(ctx, tailTime)
		defer cancel()
		return l.Tail(ctx, task)
	}
	electedAt := time.Now()
	services := reconcile.ServiceSet{Has: func(s *cluster.Service) bool { return s.Hook != nil || s.HookOf != nil }}
	return reconcile.Loop{
		Name: "hooks", Store: l.Store, Log: l.Log,
		Kinds:   []store.Kind{store.KindService, store.KindTask},
		Propose: l.Propose,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			p := &planner{now: now, electedAt: electedAt, v: l.Store.View(), newID: l.NewID, tail: tail, checkRollback: l.CheckRollback}
			for _, s := range services.In(p.v) {
				p.plan(s)
			}
			return p.todo, p.wakeAt
		},
	}.Run(ctx)
}
