package revisions

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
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
	schemas       *cluster.Schemas // see facts

	checks sync.WaitGroup
	woken  chan struct{} // a check or a load has ended; capacity 1
	mu     sync.Mutex
	sites  map[string]gateways.Verdict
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
		d.sites, d.loads = map[string]gateways.Verdict{}, map[string]loadResult{}
		d.since, d.active = time.Now().UTC(), time.Now()
		d.run(ctx)
	}
}

func (d *driver) run(ctx context.Context) {
	defer d.checks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d.observer = newObserver(ctx)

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
	if f := l.History.Get(d.number).Failure; f != nil && f.TaskID != "" && d.Tail != nil {
		f.Output = clean(f.Output + outputLines(d.Tail(ctx, f.TaskID)))
	}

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
