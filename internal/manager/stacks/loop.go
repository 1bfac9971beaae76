package stacks

import (
	"cmp"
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
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// The time between two passes grows with the age of the youngest pending deploy.
	minInterval, maxInterval = 100 * time.Millisecond, time.Second
	// failureAge is how long a failed deploy is a condition. It may be repaired without another deploy, unless it
	// has written only a part of its revision.
	failureAge = 24 * time.Hour
	slowAge    = 30 * time.Minute // of a deploy that is a condition because it does not end
)

// Loop carries out and judges deploys, stops the tasks that a sealed stack had before its seal, and removes the records of stacks that are gone.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	// ShowService and ShowTasks are those of package control.
	ShowService func(store.View, *cluster.Service) swarm.Service
	ShowTasks   func(v store.View, serviceID string, present bool) []swarm.Task
	Execute     Execute
	Counts      Counts
	Problems    func(time.Time, store.View) []skepapi.ProblemStatus
	Sites       Sites
	Health      *health.Board
	Log         *slog.Logger

	judges map[string]*judge // by stack
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	defer l.report(nil)
	workers := reconcile.NewWorkers()
	defer workers.Close()
	ctx, cancel := context.WithCancel(ctx) // only this ends an executor; see errObsolete
	defer cancel()
	l.judges = nil
	return reconcile.Loop{
		Name: "stacks", Store: l.Store, Kinds: []store.Kind{store.KindStack, store.KindConfig, store.KindLocalVolume},
		Wake: workers.Ended, Propose: l.Propose, Log: l.Log,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) { return l.pass(ctx, now, workers) },
	}.Run(ctx)
}

func (l *Loop) pass(ctx context.Context, now time.Time, workers *reconcile.Workers) (todo reconcile.Todo, again time.Time) {
	v := l.Store.View()
	byStack, work, judges := revisions(v), map[string]func(context.Context){}, map[string]*judge{}
	var deployed []*record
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
				x.Risks = nil
				todo.Add(x.changes()...)
			}
			continue
		}
		deployed = append(deployed, newRecord(now, v, s.Name, x.revisions))
		if x.order() != nil && v.Cluster().Recovery != nil { // its migration may be the reason for the restore
			x.set(cluster.OutcomeUnfinished, "the swarm was restored from a backup made during the deploy: deploy again, or roll back")
		} else if x.order() != nil && !x.Removing {
			work[s.Name] = func(context.Context) { l.execute(ctx, s.Name) }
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
		if x.dropEndedRisks(); x.changed() {
			todo.Add(x.changes()...)
		}
	}
	l.judges = judges
	workers.Sync(ctx, work)
	l.report(deployed)
	return todo, again
}

// report sets the conditions of the stacks that have revisions.
func (l *Loop) report(all []*record) {
	failures, risks, slow := map[string]string{}, map[string]string{}, map[string]string{}
	for _, x := range all {
		describe := func(d cluster.Deploy) string {
			return fmt.Sprintf("revision %d: %s", d.Revision, strings.ReplaceAll(cmp.Or(d.Reason, "its services are not ready"), "\n", "; "))
		}
		// If the last deploy is not that of the newest revision, a client has stored another revision since.
		if d, failed := x.Failure(); failed && reflect.DeepEqual(deployOf(&x.Stack, x.newest()), x.Last()) &&
			(x.now.Sub(d.Ended) < failureAge || d.RolledBackTo == 0 && d.Progress.Planned && !d.Progress.Written) {
			failures[x.Name] = describe(d)
		}
		if d := x.Last(); d.Outcome == cluster.OutcomeDeploying && x.now.Sub(d.Started) > slowAge {
			slow[x.Name] = describe(d)
		}
		for _, r := range x.Risks {
			risks[x.Name] = strings.TrimPrefix(risks[x.Name]+"; "+r.Text, "; ")
		}
	}
	l.Health.Replace(health.Deploy, failures)
	l.Health.Replace(health.DeployRisk, risks)
	l.Health.Replace(health.DeploySlow, slow)
}

func (l *Loop) tasks(_ context.Context, s swarm.Service, present bool) ([]swarm.Task, error) {
	return l.ShowTasks(l.Store.View(), s.ID, present), nil
}
