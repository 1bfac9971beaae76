package autoscale

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// Load has the requests and connections that nodes report to the leader.
type Load struct {
	store *store.Store
	meter traffic.Meter
	wake  chan struct{} // signals that a service without replicas is in use; capacity 1
}

// NewLoad returns a Load without reports.
func NewLoad(st *store.Store) *Load { return &Load{store: st, wake: make(chan struct{}, 1)} }

// Add records the report of a node. It ignores services that are not scaled.
func (l *Load) Add(node string, load []traffic.Load) {
	v, now := l.store.View(), time.Now()
	for _, of := range load {
		s := v.Service(of.Service)
		if s == nil || !scaled(s) {
			continue
		}
		l.meter.Add(now, node, of)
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
	// Usage returns what the nodes report to the leader.
	Usage func(cluster.UsageQuery) (cluster.Usage, error)
	Load  *Load
	Log   *slog.Logger
}

// Run scales services until ctx ends (nil) or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	p := newPlanner()
	var used map[string]use
	var measured time.Time
	return reconcile.Loop{
		Name: "autoscale", Store: l.Store, Kinds: []store.Kind{store.KindService}, Wake: l.Load.wake, Propose: l.propose, Log: l.Log,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			for _, id := range p.follow(now, v) {
				l.Load.meter.Forget(id)
			}
			if len(p.services) == 0 {
				used = nil
				return nil, time.Time{}
			}
			return p.plan(now, v, measurements{
				requests: func(service string) traffic.Use { return l.Load.meter.Use(now, service) },
				tasks: func() map[string]use {
					if now.Sub(measured) >= interval {
						usage, _ := l.Usage(cluster.UsageQuery{}) // without values nothing changes
						used, measured = latest(usage), now
					}
					return used
				},
			}), now.Add(interval)
		},
	}.Run(ctx)
}

// propose writes changes and logs them.
func (l *Loop) propose(ctx context.Context, changes ...store.Change) error {
	err := l.Propose(ctx, changes...)
	for _, c := range changes {
		if s, is := c.Object.(*cluster.Service); is && err == nil {
			l.Log.Info("service scaled with the load", "service", s.ID, "name", s.Spec.Name, "change", s.Scaled)
		}
	}
	return err
}

// scaled reports whether the number of replicas of a service follows the load.
func scaled(s *cluster.Service) bool {
	return s.Spec.Labels[labels.Scale] != "" && s.Spec.Mode.Replicated != nil && s.Spec.Mode.Replicated.Replicas != nil
}

// latest returns the last value of each task.
func latest(u cluster.Usage) map[string]use {
	last := func(s cluster.Series) float64 {
		if len(s) == 0 {
			return math.NaN()
		}
		return float64(s[len(s)-1])
	}
	out := make(map[string]use, len(u.Tasks))
	for _, t := range u.Tasks {
		out[t.ID] = use{last(t.CPU), last(t.Memory)}
	}
	return out
}
