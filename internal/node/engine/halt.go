package engine

import (
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

var errHalting = errs.Unavailablef("the host is shutting down")

// Halt stops all containers because the host shuts down, and starts none any more. Each gets its
// stop signal, and KILL after its own timeout or at the end of within. Containers whose restart
// policy says so are started by the next engine, since no user has stopped them.
func (e *Engine) Halt(within time.Duration) {
	e.deps.halting.Store(true)
	deadline := time.Now().Add(within)
	ctx, cancel := context.WithDeadline(e.deps.ctx, deadline)
	defer cancel()
	var all sync.WaitGroup
	for _, c := range e.all() {
		all.Go(func() { c.halt(ctx, deadline) })
	}
	all.Wait()
}

// Halted reports whether Halt has stopped the container of a task, or was called before the container's start. The exit
// code then does not say whether the task has succeeded.
func (e *Engine) Halted(ref string) bool {
	c, err := e.find(ref)
	return err == nil && c.View().State.Halted
}

// halt stops the container by the deadline, which is also that of ctx.
func (c *Container) halt(ctx context.Context, deadline time.Time) {
	c.restarts.stop()
	if c.lock(ctx) == nil { // it may be starting; at the deadline it is stopped without the lock
		defer c.unlock()
	}
	rec := c.View()
	if rec.Swarm && (rec.State.Running() || rec.State.Status == container.StateCreated) {
		c.updateState(func(r *record.Record) { r.State.Halted = true })
	}
	if !rec.State.Running() {
		return
	}
	sig, err := stopSignal(rec, "")
	if err != nil {
		sig = syscall.SIGTERM
	}
	timeout := max(0, int(time.Until(deadline)/time.Second))
	if stopTimeout := c.deps.spec.StopTimeout(rec.Config); stopTimeout >= 0 { // a negative one means no limit
		timeout = min(timeout, stopTimeout)
	}
	if err := c.lastRun().terminate(c.deps.ctx, sig, timeout); err != nil {
		c.log().Warn("container not stopped before the host shuts down", "err", err)
	}
}
