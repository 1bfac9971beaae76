package engine

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// Container is the life cycle of one container. Operations that change it take the lock, which
// they hold over I/O. The record's Mu guards the record and the fields below it, and is never
// held over I/O.
type Container struct {
	*record.Entry
	deps   *deps
	op     keylock.Mutex  // see lock
	copies copySessions   // the clients that read or write its files
	forced forcedRemovals // the removals by force that wait for the lock

	freezes atomic.Uint64 // counts the starts and the ends of Engine.Freeze, so that it is odd while frozen

	run        *run          // the current or last one; nil before the first
	changed    chan struct{} // closed and replaced at each exit and at the removal
	exits      uint64        // how often it has exited
	removed    bool
	restarting bool // set during restart: it is started again as soon as it has exited
	unsaved    bool // its record could not be written; see updateState
	restarts   restarter
	attaches   attachQueue
}

func newContainer(d *deps, entry *record.Entry) *Container {
	c := &Container{Entry: entry, deps: d, op: keylock.NewMutex(), changed: make(chan struct{})}
	c.restarts.c, c.attaches.c = c, c
	return c
}

// lock waits until no other operation changes the container.
func (c *Container) lock(ctx context.Context) error { return c.op.LockContext(ctx) }

func (c *Container) unlock() { c.op.Unlock() }

// locked calls do with the lock held.
func (c *Container) locked(ctx context.Context, do func() error) error {
	if err := c.lock(ctx); err != nil {
		return err
	}
	defer c.unlock()
	return do()
}

// runLocked waits for the lock until ctx ends, and then runs do to its end with a detached
// context, whether or not the client still waits.
func (c *Container) runLocked(ctx context.Context, do func(context.Context) error) error {
	if err := c.lock(ctx); err != nil {
		return err
	}
	return c.deps.runDetached(ctx, func(ctx context.Context) error {
		defer c.unlock()
		return do(ctx)
	})
}

// log returns the engine's log, with the container's id.
func (c *Container) log() *slog.Logger { return c.deps.log.With("container", c.ID[:12]) }

func (c *Container) isRemoved() bool {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.removed
}

// lastRun returns the current run, or the last one if the container does not run. Before the
// first it is nil.
func (c *Container) lastRun() *run {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.run
}

// process returns the container's first process. There may be none although the record says that
// the container runs: it exited while no daemon was there, and this one is about to record that.
func (c *Container) process() (process, error) {
	r := c.lastRun()
	if r == nil || r.shim == nil {
		return process{}, record.NotRunning(c.ID)
	}
	return r.process(), nil
}

// notify wakes all that wait for the container's exit or removal. c.Mu is held.
func (c *Container) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// exitAfter returns a channel that is closed when the container has exited more than n times, or
// is removed, so that its exit is on record. It is also closed when ctx ends.
func (c *Container) exitAfter(ctx context.Context, n uint64) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c.Mu.Lock()
			exited, changed := c.exits > n || c.removed, c.changed
			c.Mu.Unlock()
			if exited {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-c.deps.ctx.Done():
				return
			}
		}
	}()
	return done
}

// processExit returns a channel that is closed when the process of run number n+1 has exited. It returns nil while that
// run is being started.
func (c *Container) processExit(n uint64) <-chan struct{} {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	switch {
	case c.exits > n || c.removed:
		return closed
	case c.Rec.State.Running() && c.run != nil:
		return c.run.exited
	}
	return nil
}

// saveInterval is how long a record that could not be written waits for the next attempt.
const saveInterval = time.Second

// updateState records a change that has already happened, and so keeps it in memory even if the disk is full. If the
// record cannot be written, the write is retried in the background; until it succeeds, a restart of the daemon finds
// the old record.
func (c *Container) updateState(change func(*record.Record)) {
	err := c.Update(change)
	if err == nil {
		return
	}
	c.Mu.Lock()
	alreadyRetrying := c.unsaved
	c.unsaved = true
	c.Mu.Unlock()
	if alreadyRetrying {
		return
	}
	c.log().Error("container record not written, retrying", "err", err)
	c.deps.work.Go(func() {
		for !c.saveAgain() {
			select {
			case <-time.After(saveInterval):
			case <-c.deps.ctx.Done():
				return
			}
		}
	})
}

// saveAgain writes a record that could not be written, and reports whether the retries are over: the write has
// succeeded, the container is removed, or the engine closes.
func (c *Container) saveAgain() bool {
	if c.lock(c.deps.ctx) != nil {
		return true
	}
	defer c.unlock()
	if c.isRemoved() {
		return true
	}
	c.Mu.Lock()
	c.unsaved = false
	c.Mu.Unlock()
	if c.Save() == nil {
		return true
	}
	c.Mu.Lock()
	c.unsaved = true
	c.Mu.Unlock()
	return false
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// closed is a channel that is always closed.
var closed = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()
