package cron

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop starts services by their schedules. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Log     *slog.Logger
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	memo := reconcile.NewMemo()
	return reconcile.Loop{
		Name: "cron", Store: l.Store, Log: l.Log,
		Kinds:   []store.Kind{store.KindCluster, store.KindService},
		Propose: l.propose,
		Plan:    func(now time.Time) (reconcile.Todo, time.Time) { return Plan(now, l.Store.View(), memo) },
		Failed:  func() { memo = reconcile.NewMemo() },
	}.Run(ctx)
}

// propose writes changes, and logs the schedules of swarm-cronjob that skep begins to run.
func (l *Loop) propose(ctx context.Context, changes ...store.Change) error {
	oldView := l.Store.View()
	if err := l.Propose(ctx, changes...); err != nil {
		return err
	}
	for _, c := range changes {
		s, is := c.Object.(*cluster.Service)
		if old := oldView.Service(c.ID); is && old != nil && old.Scheduled == nil && s.Scheduled != nil && slot.ScheduleOf(s).Cronjob {
			l.Log.Info("running a schedule in place of swarm-cronjob", "service", s.ID, "name", s.Spec.Name, "schedule", s.Scheduled.Times)
		}
	}
	return nil
}
