package engine

import (
	"context"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/shims"
	"github.com/skep-dev/skep/internal/node/engine/stopsignal"
	"github.com/skep-dev/skep/internal/node/engine/storage"
)

// run is one life of a container, from its start to its exit. containerd calls it a task.
type run struct {
	c        *Container
	shim     *shims.Shim   // nil if the shim ended while no daemon was there
	exited   chan struct{} // closed when the process has exited
	released chan struct{} // closed when the exit is on record and all that the run held is released
	// unmountCtx ends soon after KILL was sent. Until then, the exit waits for plugins to unmount the volumes.
	unmountCtx    context.Context
	cancelUnmount context.CancelFunc
	// endedBy is the signal that has ended the container: KILL, or a stop signal after which relay has killed its shells.
	endedBy atomic.Int32
}

func newRun(c *Container, shim *shims.Shim) *run {
	r := &run{c: c, shim: shim, exited: make(chan struct{}), released: make(chan struct{})}
	r.unmountCtx, r.cancelUnmount = context.WithCancel(c.deps.detached(c.deps.ctx))
	return r
}

func (r *run) process() process { return process{shim: r.shim, container: r.c.ID} }

// hasExited reports whether the process has exited, even if that is not on record yet. It is
// false for nil, which is before a container's first run.
func (r *run) hasExited() bool { return r != nil && isClosed(r.exited) }

// signal sends a signal to the container's first process, and publishes that.
func (r *run) signal(ctx context.Context, sig syscall.Signal) error {
	if sig == syscall.SIGKILL {
		r.endedBy.CompareAndSwap(0, int32(sig))
		time.AfterFunc(storage.PluginGrace, r.cancelUnmount)
	}
	if r.shim == nil {
		return record.NotRunning(r.c.ID)
	}
	rec := r.c.View()
	// In the PID namespace of the host or of another container, the other processes would
	// outlive the first one.
	all := sig == syscall.SIGKILL && !rec.HostConfig.PidMode.IsPrivate()
	if err := r.process().kill(ctx, sig, all); err != nil {
		return err
	}
	r.publishSignal(sig)
	return nil
}

func (r *run) publishSignal(sig syscall.Signal) {
	r.c.deps.publish(r.c.View(), events.ActionKill, map[string]string{"signal": strconv.Itoa(int(sig))})
}

// terminate sends the stop signal, waits timeout seconds for the exit, and then sends KILL. A
// negative timeout waits for ever.
func (r *run) terminate(ctx context.Context, sig syscall.Signal, timeout int) error {
	isGraceful := sig != syscall.SIGKILL && timeout != 0
	if r.c.View().Swarm && isGraceful {
		r.c.deps.work.Go(func() { r.relay(sig) })
	} else {
		r.signalStop(ctx, sig)
	}

	if err := r.c.resumeIfPaused(ctx); err != nil {
		return err
	}
	return r.waitOrKill(ctx, timeout)
}

func (r *run) signalStop(ctx context.Context, sig syscall.Signal) {
	if err := r.signal(r.c.deps.detached(ctx), sig); err != nil && !errdefs.IsNotFound(err) {
		r.c.log().Warn("stop signal not sent", "err", err)
	}
}

// relay sends the stop signal of a task. If shells would withhold it, their programs get it, and the container ends when
// those have. The grace period runs meanwhile, also since a process can block the reading of its files in /proc.
func (r *run) relay(sig syscall.Signal) {
	d, rec := r.c.deps, r.c.View()
	relay := stopsignal.Begin(d.bundles.Cgroup(rec).Processes, rec.State.Pid, sig)
	if relay == nil {
		if !r.hasExited() { // or the signal could reach the next run
			r.signalStop(d.ctx, sig)
		}
		return
	}
	defer relay.Close()

	r.publishSignal(sig)
	if relay.Run(d.ctx) != nil || !r.endedBy.CompareAndSwap(0, int32(sig)) {
		return
	}

	err := r.process().kill(d.detached(d.ctx), syscall.SIGKILL, !rec.HostConfig.PidMode.IsPrivate())
	if err != nil && !errdefs.IsNotFound(err) {
		r.c.log().Warn("KILL not sent", "err", err)
	}
}

// exitCode returns the container's exit code for that of its first process. A shell that relay has killed counts as
// ended by the stop signal.
func (r *run) exitCode(status int) int {
	const bySignal = 128
	if sig := r.endedBy.Load(); sig != 0 && status == bySignal+int(syscall.SIGKILL) {
		return bySignal + int(sig)
	}

	return status
}

// waitOrKill waits for the exit, and sends KILL after timeout seconds. A negative timeout waits
// for ever.
func (r *run) waitOrKill(ctx context.Context, timeout int) error {
	var expired <-chan time.Time
	if timeout >= 0 {
		t := time.NewTimer(time.Duration(timeout) * time.Second)
		defer t.Stop()
		expired = t.C
	}
	select {
	case <-r.released:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-r.c.deps.ctx.Done():
		return errClosing
	case <-expired:
	}
	return r.kill(ctx)
}

// kill sends KILL and waits for the exit.
func (r *run) kill(ctx context.Context) error {
	// Not found and conflict mean that the process has exited already, so they are not logged.
	for range 3 {
		if err := r.signal(r.c.deps.detached(ctx), syscall.SIGKILL); err != nil && !errdefs.IsNotFound(err) && !errdefs.IsConflict(err) {
			r.c.log().Warn("KILL not sent", "err", err)
		}
		select {
		case <-r.released:
			return nil
		case <-r.c.deps.ctx.Done():
			return errClosing
		case <-time.After(5 * time.Second):
		}
	}
	return errs.Unavailablef("cannot stop container: %s: tried to kill container, but did not receive an exit event", r.c.ID)
}
