package engine

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// restarter applies a container's restart policy. The record's Mu guards its fields.
type restarter struct {
	c           *Container
	cancel      context.CancelFunc // cancels the restart that is due; nil if there is none
	consecutive int                // restarts in a row, for the back-off
}

// The back-off is Docker's: 100 ms, doubled at each restart up to a minute, and reset by a run of
// ten seconds.
const (
	firstDelay = 100 * time.Millisecond
	maxDelay   = time.Minute
	resetAfter = 10 * time.Second
)

// next decides whether a container that has exited is started again, and after which delay. uptime
// is the duration of its run. The record's Mu is held.
func (r *restarter) next(exitCode int, uptime time.Duration) (delay time.Duration, restart bool) {
	rec := &r.c.Rec
	// The restarts of a task are left to the agent.
	if rec.Swarm || rec.State.UserStop || r.c.removed {
		return 0, false
	}
	if uptime >= resetAfter {
		r.consecutive = 0
	}
	switch p := rec.HostConfig.RestartPolicy; {
	case p.IsAlways(), p.IsUnlessStopped():
		restart = true
	case p.IsOnFailure():
		restart = exitCode != 0 && (p.MaximumRetryCount == 0 || rec.Restarts < p.MaximumRetryCount)
	}
	if !restart {
		return 0, false
	}
	delay = min(firstDelay<<min(r.consecutive, 20), maxDelay) // 20 keeps the shift from overflowing
	r.consecutive++
	return delay, true
}

// schedule starts the container after the delay, unless stop is called before.
func (r *restarter) schedule(delay time.Duration) {
	c := r.c
	if c.deps.halting.Load() {
		return // the next engine starts it: the record says that it is restarting
	}
	ctx := r.arm()
	c.deps.work.Go(func() {
		if poll.Sleep(ctx, delay) != nil {
			return
		}
		if c.awaitRelease(ctx) != nil { // first, so that no start slot is occupied while it waits
			return
		}
		free, err := c.takeStartSlot(ctx)
		if err != nil {
			return
		}
		defer free()
		r.restart(ctx)
	})
}

// arm records that a restart is due, and returns a context that ends when the restart is cancelled.
func (r *restarter) arm() context.Context {
	ctx, cancel := context.WithCancel(r.c.deps.ctx)
	r.c.Mu.Lock()
	defer r.c.Mu.Unlock()
	if r.cancel != nil {
		r.cancel()
	}
	r.cancel = cancel
	return ctx
}

// stop cancels the restart that is due, if there is one.
func (r *restarter) stop() {
	r.c.Mu.Lock()
	defer r.c.Mu.Unlock()
	if r.cancel != nil {
		r.cancel()
		r.cancel = nil
	}
}

// reset makes the back-off begin again, because a user starts the container.
func (r *restarter) reset() {
	r.c.Mu.Lock()
	defer r.c.Mu.Unlock()
	r.consecutive = 0
}

// restart starts the container whose restart is due, unless ctx has ended. A failed start counts as a run
// that exited at once, with the exit code of the failed start.
func (r *restarter) restart(ctx context.Context) {
	c := r.c
	if c.lock(ctx) != nil {
		return
	}
	defer c.unlock()
	if ctx.Err() != nil || c.View().State.Status != container.StateRestarting {
		return
	}
	err := c.start(context.WithoutCancel(ctx))
	if err == nil {
		return
	}
	c.log().Warn("restart failed", "err", err)
	c.Mu.Lock()
	delay, restart := r.next(c.Rec.State.ExitCode, 0)
	c.Mu.Unlock()
	if !restart {
		return
	}
	c.updateState(func(rec *record.Record) {
		rec.State.Status = container.StateRestarting
		rec.Restarts++
	})
	r.schedule(delay)
}

// takeStartSlot waits for one of the slots that bound how many containers start at once. A
// container that uses a plugin needs none: it would occupy the slot for as long as the plugin
// does not answer.
func (c *Container) takeStartSlot(ctx context.Context) (free func(), err error) {
	if usesPlugin(c.View()) {
		return func() {}, nil
	}
	return c.deps.starts.Unlock, c.deps.starts.LockContext(ctx)
}
