package revisions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	// The time between two steps without a change of the store grows with the age of the revision.
	minInterval, maxInterval = 100 * time.Millisecond, time.Second
	watchInterval            = 5 * time.Second
	// maxInARow limits the steps without a pause, so that a write which keeps conflicting cannot occupy the leader.
	maxInARow = 20
	// outageLimit is how long a write is repeated after errors that may pass.
	outageLimit = time.Minute
)

// driver carries out one revision: it gathers the facts, lets advance decide, and applies the result.
type driver struct {
	*Loop
	stack  string
	number int

	observer      *observer
	since, active time.Time // see facts
	failingSince  time.Time // of the writes; zero after one that has worked
	refusal       error

	checks sync.WaitGroup
	woken  chan struct{} // a check or a load has ended; capacity 1
	mu     sync.Mutex
	sites  map[string]siteResult
	loads  map[string]loadResult
}

// drive carries out the revisions of a stack until it has no current one, or ctx ends. One goroutine does that for all of
// them, so that a late write of one cannot undo a write of the next.
func (l *Loop) drive(ctx context.Context, stack string) {
	for ctx.Err() == nil {
		r := store.History(l.Store.View(), stack).Current()
		if r.Number == 0 {
			return
		}

		d := &driver{Loop: l, stack: stack, number: r.Number, woken: make(chan struct{}, 1)}
		d.sites, d.loads = map[string]siteResult{}, map[string]loadResult{}
		d.since, d.active = time.Now().UTC(), time.Now()
		d.run(ctx)
	}
}

func (d *driver) run(ctx context.Context) {
	defer d.checks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d.observer = newObserver(ctx, d.Tail)

	revisions, stop := d.Store.Watch(store.KindRevision)
	defer stop()
	objects, stopObjects := d.Store.Watch(store.KindService, store.KindTask, store.KindBackup, store.KindTransfer)
	defer stopObjects()

	for inARow := 0; ctx.Err() == nil; {
		began := time.Now()
		l := NewLedger(began, d.Store.View(), d.stack)
		r := l.History.Current()
		if r.Number != d.number {
			return
		}
		if inARow++; d.step(ctx, l, r) && inARow < maxInARow {
			continue
		}
		if inARow >= maxInARow {
			reconcile.Sleep(ctx, minInterval)
		}
		inARow = 0

		wake, wait := objects, min(max(time.Since(d.since)/100, minInterval), maxInterval)
		switch r.Phase {
		case cluster.Monitoring:
			wake, wait = nil, watchInterval
		case cluster.Waiting, cluster.BackingUp: // these may take hours, and each step makes a plan
			wait = 2 * maxInterval
		}

		// Steps take at most a quarter of the time, however much else changes in the swarm.
		reconcile.Sleep(ctx, min(3*time.Since(began), maxInterval))
		select {
		case <-revisions:
		case <-wake:
		case <-d.woken:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

// step makes one decision about r and applies it. It reports whether the next one is due at once.
func (d *driver) step(ctx context.Context, l *Ledger, r *cluster.Revision) bool {
	operations := d.decide(l, r)

	if changes := l.Changes(); len(changes) > 0 {
		err := d.Propose(ctx, changes...)
		if err != nil && !errors.Is(err, errs.ErrStale) && reconcile.Sleep(ctx, time.Second) {
			d.Log.Warn("cannot write a revision", "stack", d.stack, "revision", d.number, "err", err)
		}

		if next := l.History.Get(d.number); err == nil && next.Phase != r.Phase {
			d.Log.Info("revision has entered a phase", "stack", d.stack, "revision", d.number, "phase", next.Phase)
		}
		return true
	}

	return d.carryOut(ctx, l.View, r, operations)
}

// decide returns the result of advance. A limited client can store anything as a content, so a panic fails the revision.
func (d *driver) decide(l *Ledger, r *cluster.Revision) []operation {
	defer func() {
		if p := recover(); p != nil {
			d.Log.Error("a revision cannot be carried out", "stack", d.stack, "revision", d.number, "err", p, "trace", string(debug.Stack()))
			*l = *NewLedger(l.Now, l.View, d.stack)
			failed := l.Edit(d.number)
			l.abandon(failed)
			failed.Fail(cluster.Failure{Code: cluster.FailedRefused, Detail: clean(fmt.Sprint("the revision cannot be carried out: ", p))}, l.Now)
		}
	}()

	operations := advance(l, d.facts(l, r))
	if next := l.History.Get(d.number); next.Phase == cluster.Checking && r.Phase != cluster.Checking {
		for _, line := range d.observer.crashes(next) {
			warn(next, line)
		}
	}

	return operations
}

// facts gathers what the leader knows of r, which must not be changed.
func (d *driver) facts(l *Ledger, r *cluster.Revision) facts {
	v := l.View
	f := facts{
		refusal: d.refusal, since: d.since, gateways: d.API.Gateways, tail: d.observer.logOf,
		problems: sync.OnceValue(func() []skepapi.ProblemStatus { return d.Problems(l.Now, v) }),
		state: sync.OnceValue(func() *plan.State {
			have := d.API.StateOf(l, r.Order.Rights)
			if len(r.Restores) > 0 {
				have.Restores = slices.DeleteFunc(backupsOf(v, r.Order.Rights), func(b cluster.Backup) bool {
					return !slices.ContainsFunc(r.Restores, func(x cluster.Restore) bool { return x.Backup == b.ID })
				})
			}
			return have
		}),
	}
	if config := store.Configs.Get(v, r.ConfigID); config != nil {
		f.content = d.API.contents.get(config)
	}
	if r.Phase == cluster.Monitoring {
		return f
	}

	// What has happened before the first write, or while a node was lost, is not the fault of the revision.
	f.services = d.observer.observe(v, r, f.content)
	if !r.Applied || lostNode(l.Now, v, r) != nil {
		d.observer, d.active = newObserver(d.observer.ctx, d.Tail), l.Now
	}
	for _, status := range f.services {
		if status.busy {
			d.active = l.Now
		}
	}
	if slices.ContainsFunc(r.Writes, awaitsUpgrade) || isLoading(r, f.services) {
		d.active = l.Now
	}
	f.active = d.active

	d.mu.Lock()
	defer d.mu.Unlock()
	f.sites, f.loads = maps.Clone(d.sites), maps.Clone(d.loads)

	return f
}

// carryOut runs operations in their order, and records their results. It reports whether there were any.
func (d *driver) carryOut(ctx context.Context, v store.View, r *cluster.Revision, operations []operation) bool {
	var results []func(*cluster.Revision)

	for _, op := range operations {
		// A newer revision has planned with the writes so far.
		if current := store.Revisions.Get(d.Store.View(), cluster.RevisionID(d.stack, d.number)); current == nil || current.Phase != r.Phase {
			break
		}

		var result func(*cluster.Revision)
		switch op := op.(type) {
		case checkSite:
			d.beginCheck(ctx, op)
		case backUp:
			result = d.backUp(ctx, op)
		case makeTemporary:
			d.makeTemporary(ctx, r)
		case loadDump:
			result = d.beginLoad(ctx, op)
		case runUpgradeJob:
			d.runUpgradeJob(ctx, v, r, op)
		case applyStep:
			result = d.applyStep(ctx, v, r, op)
		}

		if result != nil {
			results = append(results, result)
		}
		if !d.failingSince.IsZero() {
			break
		}
	}

	d.record(ctx, results)
	if !d.failingSince.IsZero() && d.refusal == nil {
		reconcile.Sleep(ctx, minInterval)
	}

	return len(operations) > 0
}

// record applies the results of operations to the revision, also if it has ended meanwhile.
func (d *driver) record(ctx context.Context, results []func(*cluster.Revision)) {
	err := reconcile.Edit(ctx, d.Store, d.Propose, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, d.stack)
		if l.History.Get(d.number).Number == 0 {
			return nil, nil
		}

		for _, result := range results {
			result(l.Edit(d.number))
		}
		return l.Changes(), nil
	})
	if err != nil && reconcile.Sleep(ctx, time.Second) { // the next plan finds what has been written
		d.Log.Warn("cannot write a revision", "stack", d.stack, "revision", d.number, "err", err)
	}
}

func (d *driver) beginCheck(ctx context.Context, op checkSite) {
	set := func(result siteResult) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.sites[op.service.Spec.Name] = result
	}

	set(siteResult{})
	d.checks.Go(func() {
		set(op.run(ctx, d.API.Gateways))
		d.wake()
	})
}

func (d *driver) wake() {
	select {
	case d.woken <- struct{}{}:
	default:
	}
}

// backUp asks for the backups of a restore point.
func (d *driver) backUp(ctx context.Context, op backUp) func(*cluster.Revision) {
	runs, err := d.Volumes.Run(ctx, volumes.RunRequest{Kind: cluster.BackupVolumes, Service: op.service, BeforeDeploy: true, Local: op.local})
	now := time.Now().UTC()

	return func(r *cluster.Revision) {
		point := &r.RestorePoints[slices.IndexFunc(r.RestorePoints, func(p cluster.RestorePoint) bool { return p.Service == op.service })]
		point.Tried, point.Backups = now, nil
		point.Done = err == nil && len(runs) == 0 && !op.local // it has nothing to back up
		if op.local && len(runs) == 0 {
			point.Err = "it has no volume to copy"
		}

		if err != nil {
			point.Err = sanitize.Shorten(sanitize.Line(sanitize.WithoutRPC(err.Error())), maxWarning)
		}
		for _, b := range runs {
			point.Backups = append(point.Backups, b.ID)
		}
	}
}
