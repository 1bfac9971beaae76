// Package reconcile runs the control loops of the leader: it waits for a change of the store,
// calls the loop's plan and proposes the result to the log.
package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Propose writes one log entry. Either all changes are applied or none. It returns after this
// manager's store has applied the entry. errs.ErrStale means that the plan is outdated,
// errs.ErrNotLeader that this manager does not lead. Other errors are temporary.
type Propose func(ctx context.Context, changes ...store.Change) error

// Todo contains the writes of a plan, in groups. A group is applied completely or not at all.
// Groups are independent of each other.
type Todo [][]store.Change

// Add adds a group.
func (t *Todo) Add(group ...store.Change) { *t = append(*t, group) }

// MaxChanges limits the changes in a log entry. A long entry would delay other writers, and one
// stale object in it would reject all changes.
const MaxChanges = 500

// maxSplits limits how often one Apply retries with half an entry.
const maxSplits = 64

// Apply writes the groups in entries of up to MaxChanges changes. If an entry is stale, it is
// split and both halves are tried, so that one stale group does not block the others. Apply then
// returns ErrStale at the end, and the next pass plans the rest. Other errors end Apply.
func Apply(ctx context.Context, propose Propose, todo Todo) error {
	var staleErr, invalidErr error
	splits := 0
	var write func(groups Todo) error
	write = func(groups Todo) error {
		var entry []store.Change
		for _, g := range groups {
			entry = append(entry, g...)
		}
		if len(entry) == 0 {
			return nil
		}
		err := propose(ctx, entry...)
		switch {
		case errors.Is(err, errs.ErrStale):
			staleErr = err
		case errdefs.IsInvalidArgument(err):
			invalidErr = fmt.Errorf("%s: %w", entry[0].ID, err)
		default:
			return err
		}
		if len(groups) == 1 || splits >= maxSplits {
			return nil
		}
		splits++
		if err := write(groups[:len(groups)/2]); err != nil {
			return err
		}
		return write(groups[len(groups)/2:])
	}
	for len(todo) > 0 {
		n, size, end := len(todo[0]), sizeOf(todo[0]), 1
		for end < len(todo) && n+len(todo[end]) <= MaxChanges {
			if size += sizeOf(todo[end]); !store.Fits(size) {
				break
			}
			n += len(todo[end])
			end++
		}
		if err := write(todo[:end]); err != nil {
			return err
		}
		todo = todo[end:]
	}
	if invalidErr != nil {
		return invalidErr
	}
	return staleErr
}

func sizeOf(group []store.Change) (n int) {
	for i := range group {
		n += group[i].Size()
	}
	return n
}

// Number sets the ids of new tasks. Plans leave them out, so that the same state always results in
// the same plan.
func Number(todo Todo, newID func() string) {
	for _, g := range todo {
		for i := range g {
			if g[i].Op == store.OpCreate && g[i].Kind == store.KindTask && g[i].ID == "" {
				t := *g[i].Task
				t.ID = newID()
				g[i] = store.CreateTask(&t)
			}
		}
	}
}

// ClockSkew is the largest difference between the clocks of two hosts that is tolerated.
const ClockSkew = time.Minute

// After returns the end of a wait that started at from, which may be a time of another host's
// clock. If from is more than ClockSkew in the future, that clock was wrong, and After returns
// zero: the wait is over.
func After(from time.Time, wait time.Duration, now time.Time) time.Time {
	if from.Sub(now) > ClockSkew {
		return time.Time{}
	}
	return from.Add(wait)
}

// Sooner returns the earlier of two times. Zero means never.
func Sooner(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Loop plans at its start, after every wake-up, at the time that the last plan asked for, and at a
// regular interval.
type Loop struct {
	Name    string
	Store   *store.Store
	Kinds   []store.Kind    // kinds of objects that wake the loop
	Wake    <-chan struct{} // another wake-up signal; may be nil
	Propose Propose
	// Plan returns the writes and the time of the next pass if nothing changes. Zero means never.
	Plan func(now time.Time) (todo Todo, again time.Time)
	// Failed, if set, is called when some writes of a plan failed.
	Failed func()
	Log    *slog.Logger
}

const (
	resync     = time.Minute // the longest time between two passes
	staleRetry = 10 * time.Millisecond
	errorRetry = time.Second
	// Planning takes at most a quarter of the time. A single change is handled at once, and many
	// changes are handled together.
	planShare = 4
	maxGather = 250 * time.Millisecond // the longest pause after a pass, in which changes accumulate
)

// Run plans and writes until ctx ends (nil) or this manager stops leading (errs.ErrNotLeader).
// Wake-ups carry no data, so a lost one only causes a delay.
func (l Loop) Run(ctx context.Context) error {
	wake, stop := l.Store.Watch(l.Kinds...) // before the first pass, so that no change is missed
	defer stop()
	for {
		start := time.Now()
		todo, again := l.Plan(start)
		gather := min(maxGather, (planShare-1)*time.Since(start))
		err := Apply(ctx, l.Propose, todo)
		if err != nil && l.Failed != nil {
			l.Failed()
		}
		wait := resync
		if !again.IsZero() {
			wait = max(staleRetry, min(resync, time.Until(again)))
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errs.ErrNotLeader):
			return err
		case errors.Is(err, errs.ErrStale):
			wait = staleRetry
		case errdefs.IsInvalidArgument(err): // retrying does not help until something changes
			l.Log.Error("the log refuses a write of a control loop", "loop", l.Name, "err", err)
		case err != nil:
			l.Log.Warn("pass will be retried", "loop", l.Name, "err", err)
			wait = errorRetry
		}
		if !sleep(ctx, gather, nil, nil) || !sleep(ctx, wait, wake, l.Wake) {
			return nil
		}
	}
}

// sleep waits for d or for a wake-up. It returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration, wake, also <-chan struct{}) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-wake:
	case <-also:
	case <-timer.C:
	case <-ctx.Done():
		return false
	}
	return true
}
