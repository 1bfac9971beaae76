package stacks

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// The time between two passes grows with the age of the youngest pending deploy.
	minInterval, maxInterval = 100 * time.Millisecond, time.Second
	// failureAge is how long a failed deploy is a condition. It may be repaired without another deploy.
	failureAge = 24 * time.Hour
)

// Loop judges deploys, stops the tasks that a sealed stack had before its seal, and removes the records of stacks that are gone.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	// ShowService, ShowTasks and CheckRestore are those of package control.
	ShowService  func(store.View, *cluster.Service) swarm.Service
	ShowTasks    func(v store.View, serviceID string, present bool) []swarm.Task
	CheckRestore func(store.View, *cluster.Service, swarm.ServiceSpec) error
	Counts       Counts
	Problems     func(time.Time, store.View) []cluster.ProblemStatus
	Dial         Dialer // reaches the ingress network
	Health       *health.Board
	Log          *slog.Logger

	judges map[string]*judge // by stack
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	defer l.Health.Replace(health.Deploy, nil)
	l.judges = nil
	return reconcile.Loop{
		Name: "stacks", Store: l.Store, Kinds: []store.Kind{store.KindStack, store.KindConfig}, Propose: l.Propose, Log: l.Log,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) { return l.pass(ctx, now) },
	}.Run(ctx)
}

func (l *Loop) pass(ctx context.Context, now time.Time) (todo reconcile.Todo, again time.Time) {
	v := l.Store.View()
	byStack, failures, judges := revisions(v), map[string]string{}, map[string]*judge{}
	for _, s := range store.Stacks.List(v) {
		x := newRecord(now, v, s.Name, byStack[s.Name])
		if s.Seal != nil {
			again = reconcile.Sooner(again, stopUnsealed(now, v, s, &todo))
		}
		if len(x.revisions) == 0 {
			if !s.Configured() {
				todo.Add(store.Stacks.Delete(s))
			} else if len(s.Deploys) > 0 {
				if !s.Removing { // a user has removed it, and the next stack of this name must not expire
					x.Expires = time.Time{}
				}
				todo.Add(x.changes()...)
			}
			continue
		}
		// If the last deploy is not that of the newest revision, an older client has deployed since.
		if d, failed := x.Failure(); failed && reflect.DeepEqual(deployOf(s, x.newest()), x.Last()) && now.Sub(d.Ended) < failureAge {
			failures[s.Name] = fmt.Sprintf("revision %d: %s", d.Revision, strings.ReplaceAll(d.Reason, "\n", "; "))
		}
		if d := x.Last(); d.Outcome.Pending() && v.Cluster().Recovery == nil {
			j := l.judges[s.Name]
			if j == nil || !j.started.Equal(d.Started) {
				j = &judge{Loop: l, started: d.Started, since: now, tracker: readiness.NewTracker(l.tasks)}
			}
			judges[s.Name] = j
			j.decide(ctx, x)
			again = reconcile.Sooner(again, now.Add(min(max(now.Sub(j.since)/100, minInterval), maxInterval)))
		}
		if !reflect.DeepEqual(x.Deploys, s.Deploys) {
			todo.Add(x.changes()...)
		}
	}
	l.judges = judges
	l.Health.Replace(health.Deploy, failures)
	return todo, again
}

func (l *Loop) tasks(_ context.Context, s swarm.Service, present bool) ([]swarm.Task, error) {
	return l.ShowTasks(l.Store.View(), s.ID, present), nil
}
