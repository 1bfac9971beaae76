package autoscale

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// Load has what nodes report to the leader: requests, connections, and the use of tasks.
type Load struct {
	store           *store.Store
	meter           traffic.Meter
	sampledServices reconcile.ServiceSet
	wake            chan struct{} // signals that a service without replicas is in use; capacity 1
}

// NewLoad returns a Load without reports.
func NewLoad(st *store.Store) *Load {
	byTasks := func(s *cluster.Service) bool {
		return scaled(s) && (s.Spec.Labels[labels.ScaleCPU] != "" || s.Spec.Labels[labels.ScaleMemory] != "")
	}
	return &Load{store: st, sampledServices: reconcile.ServiceSet{Has: byTasks}, wake: make(chan struct{}, 1)}
}

// Sampled returns the ids of the services whose tasks the nodes must measure. It is not safe for concurrent use.
func (l *Load) Sampled(v store.View) (ids []string) {
	for _, s := range l.sampledServices.In(v) {
		ids = append(ids, s.ID)
	}
	return ids
}

// Add records the report of a node. It ignores requests to services that are not scaled.
func (l *Load) Add(node string, r traffic.Report) {
	v, now := l.store.View(), time.Now()
	if len(r.Tasks) > 0 {
		l.meter.SetTasks(now, node, r.Tasks)
	}
	for _, load := range r.Load {
		s := v.Service(load.Service)
		if s == nil || !scaled(s) {
			continue
		}
		l.meter.Add(now, node, load)
		if *s.Spec.Mode.Replicated.Replicas == 0 {
			select {
			case l.wake <- struct{}{}:
			default:
			}
		}
	}
}

// Loop scales services. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Load    *Load
	Log     *slog.Logger
}

// Run scales services until ctx ends (nil) or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	p := newPlanner()
	return reconcile.Loop{
		Name: "autoscale", Store: l.Store, Kinds: []store.Kind{store.KindService}, Wake: l.Load.wake, Propose: l.propose, Log: l.Log,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			for _, id := range p.follow(now, v) {
				l.Load.meter.Forget(id)
			}
			l.Load.meter.Expire(now)
			if len(p.services) == 0 {
				return nil, time.Time{}
			}
			return p.plan(now, v, measurements{
				requests: func(service string) traffic.Use { return l.Load.meter.Use(now, service) },
				task:     l.Load.meter.Task,
			}), now.Add(interval)
		},
	}.Run(ctx)
}

// propose writes changes, and logs those of the number of replicas.
func (l *Loop) propose(ctx context.Context, changes ...store.Change) error {
	oldView := l.Store.View()
	err := l.Propose(ctx, changes...)
	for _, c := range changes {
		s, is := c.Object.(*cluster.Service)
		// The plan changes either ScaleErr or the replicas, so an unchanged ScaleErr means that the service was scaled.
		if old := oldView.Service(c.ID); is && err == nil && old != nil && old.ScaleErr == s.ScaleErr {
			l.Log.Info("service scaled with the load", "service", s.ID, "name", s.Spec.Name, "change", s.Scaled)
		}
	}
	return err
}

// scaled reports whether the number of replicas of a service follows the load.
func scaled(s *cluster.Service) bool {
	return s.Spec.Labels[labels.Scale] != "" && s.Spec.Mode.Replicated != nil && s.Spec.Mode.Replicated.Replicas != nil
}
