package engine

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/sys/signal"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// Stop sends a container its stop signal, and KILL after the timeout. On one that does not run it
// does nothing.
func (e *Engine) Stop(ctx context.Context, ref string, opts StopOptions) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.runLocked(ctx, func(ctx context.Context) error {
		if err := c.stop(ctx, opts); err != nil {
			return err
		}
		c.autoRemove(ctx)
		return nil
	})
}

// stop stops the container for a user. The lock is held.
func (c *Container) stop(ctx context.Context, opts StopOptions) error {
	rec := c.View()
	sig, err := stopSignal(rec, opts.Signal)
	if err != nil {
		return err
	}
	if rec.State.Status == container.StateRestarting {
		c.restarts.stop()
		c.updateState(func(r *record.Record) {
			r.State.Status, r.State.UserStop = container.StateExited, true
			c.exits++
			c.notify()
		})
		return nil
	}
	if !rec.State.Running() {
		return nil
	}
	c.updateState(func(r *record.Record) { r.State.UserStop = true })
	timeout := c.deps.spec.StopTimeout(rec.Config)
	if opts.Timeout != nil {
		timeout = *opts.Timeout
	}
	if err := c.lastRun().terminate(ctx, sig, timeout); err != nil {
		return err
	}
	c.deps.publish(c.View(), events.ActionStop, nil)
	return nil
}

// autoRemove removes a container of --rm that a user has ended, before the user gets the answer:
// its name can then be used again at once. The lock is held. Errors are left to removeLater, which
// tries again.
func (c *Container) autoRemove(ctx context.Context) {
	if rec := c.View(); rec.HostConfig.AutoRemove && rec.State.Status == container.StateExited {
		_ = c.remove(ctx, RemoveOptions{})
	}
}

// stopSignal returns the signal of that name, or if it is empty the container's stop signal.
func stopSignal(rec record.Record, name string) (syscall.Signal, error) {
	if name == "" {
		name = rec.Config.StopSignal
	}
	if name == "" {
		return syscall.SIGTERM, nil
	}
	return parseSignal(name)
}

func parseSignal(name string) (syscall.Signal, error) {
	sig, err := signal.ParseSignal(name)
	if err != nil {
		return 0, errs.Invalidf("%s", err)
	}
	if !signal.ValidSignalForPlatform(sig) {
		return 0, errs.Invalidf("the linux daemon does not support signal %d", sig)
	}
	return sig, nil
}

// Restart stops and starts a container.
func (e *Engine) Restart(ctx context.Context, ref string, opts StopOptions) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.runLocked(ctx, func(ctx context.Context) error { return c.restart(ctx, opts) })
}

// restart stops and starts the container. The lock is held. In between, the container is
// restarting, not exited: a task that it belongs to does not end.
func (c *Container) restart(ctx context.Context, opts StopOptions) error {
	if err := refuseEndedTask(c.View()); err != nil {
		return err
	}
	setRestarting := func(restarting bool) {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		c.restarting = restarting
	}
	setRestarting(true)
	defer setRestarting(false)
	if err := c.stop(ctx, opts); err != nil {
		return err
	}
	c.restarts.stop()
	if err := c.start(ctx); err != nil {
		return err
	}
	c.deps.publish(c.View(), events.ActionRestart, nil)
	return nil
}

// refuseEndedTask returns an error for the container of a task that has ended: the swarm has
// replaced the task, and would not count this container.
func refuseEndedTask(rec record.Record) error {
	if !rec.Swarm || !rec.State.WasRunning || rec.State.Running() || rec.State.Status == container.StateRestarting {
		return nil
	}
	return errs.Conflictf("container %s belonged to a task of a service, which has ended and is replaced by a new one; to start the service's tasks anew use: docker service update --force", rec.ID)
}

// Kill sends a signal to a container, KILL if name is empty. After KILL it waits for the exit.
func (e *Engine) Kill(ctx context.Context, ref, name string) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	sig := syscall.SIGKILL
	if name != "" {
		if sig, err = parseSignal(name); err != nil {
			return err
		}
	}
	rec := c.View()
	if rec.State.Status == container.StateRestarting && sig == syscall.SIGKILL { // no process: cancel the restart
		return e.Stop(ctx, c.ID, StopOptions{})
	}
	if !rec.State.Running() {
		return errs.Conflictf("cannot kill container: %s: container %s is not running", ref, c.ID)
	}
	stopSig, err := stopSignal(rec, "")
	if err != nil {
		return err
	}
	if sig == syscall.SIGKILL || sig == stopSig {
		// As with Docker, a container that a user kills is not restarted.
		c.updateState(func(r *record.Record) { r.State.UserStop = true })
	}
	r := c.lastRun()
	if err := r.signal(c.deps.detached(ctx), sig); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("cannot kill container: %s: %w", ref, err)
	}
	if sig != syscall.SIGKILL {
		return nil
	}
	if err := c.resumeIfPaused(ctx); err != nil {
		return err
	}
	// If the container has not exited after 10 seconds, KILL is sent again.
	if err := r.waitOrKill(ctx, 10); err != nil || !rec.HostConfig.AutoRemove {
		return err
	}
	return c.runLocked(ctx, func(ctx context.Context) error {
		c.autoRemove(ctx)
		return nil
	})
}

// Pause freezes a container's processes.
func (e *Engine) Pause(ctx context.Context, ref string) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.locked(ctx, func() error { return c.pause(c.deps.detached(ctx)) })
}

func (c *Container) pause(ctx context.Context) error {
	switch c.View().State.Status {
	case container.StateRunning:
	case container.StatePaused:
		return errs.Conflictf("container %s is already paused", c.ID)
	case container.StateRestarting:
		return errs.Conflictf("container %s is restarting, wait until the container is running", c.ID)
	default:
		return record.NotRunning(c.ID)
	}
	p, err := c.process()
	if err != nil {
		return err
	}
	if err := p.pause(ctx); err != nil {
		return err
	}
	paused := false
	c.updateState(func(r *record.Record) {
		if paused = r.State.Status == container.StateRunning; paused {
			r.State.Status = container.StatePaused
		}
	})
	if !paused { // it was killed meanwhile
		return record.NotRunning(c.ID)
	}
	c.deps.publish(c.View(), events.ActionPause, nil)
	return nil
}

// Unpause resumes a container's processes.
func (e *Engine) Unpause(ctx context.Context, ref string) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.locked(ctx, func() error {
		if c.View().State.Status != container.StatePaused {
			return errs.Conflictf("container %s is not paused", c.ID)
		}
		if err := c.resume(c.deps.detached(ctx)); err != nil {
			return err
		}
		c.deps.publish(c.View(), events.ActionUnPause, nil)
		return nil
	})
}

// resume resumes the container's processes and records that.
func (c *Container) resume(ctx context.Context) error {
	p, err := c.process()
	if err != nil {
		return err
	}
	if err := p.resume(ctx); err != nil {
		return err
	}
	c.updateState(func(r *record.Record) {
		r.State.PausedForCommit = false
		if r.State.Status == container.StatePaused {
			r.State.Status = container.StateRunning
		}
	})
	return nil
}

// resumeIfPaused resumes a container that got a signal: a frozen process does not handle it.
func (c *Container) resumeIfPaused(ctx context.Context) error {
	if c.View().State.Status != container.StatePaused {
		return nil
	}
	return c.resume(c.deps.detached(ctx))
}

// Rename gives a container another name.
func (e *Engine) Rename(ctx context.Context, ref, name string) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.locked(ctx, func() error { return c.rename(ctx, strings.TrimPrefix(name, "/")) })
}

func (c *Container) rename(ctx context.Context, name string) error {
	d, old := c.deps, c.View().Name
	switch {
	case name == "":
		return errs.Invalidf("Neither old nor new names may be empty")
	case name == old:
		return errs.Invalidf("Renaming a container with the same name as its current name")
	case !record.ValidName(name):
		return errs.Invalidf("Invalid container name (%s), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed", name)
	}
	if err := d.records.Reserve(name, c.ID); err != nil {
		return err
	}
	if err := c.Update(func(r *record.Record) { r.Name = name }); err != nil {
		d.records.Free(name, c.ID)
		return errors.Join(err, c.Update(func(r *record.Record) { r.Name = old }))
	}
	d.records.Free(old, c.ID)
	if err := d.endpoints.Rename(d.detached(ctx), c.ID, name); err != nil {
		c.log().Warn("container's networks still have its old name", "name", old, "err", err)
	}
	d.publish(c.View(), events.ActionRename, map[string]string{"oldName": "/" + old})
	return nil
}

// Resize sets the size of a container's terminal.
func (e *Engine) Resize(ctx context.Context, ref string, height, width uint32) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	rec := c.View()
	if !rec.State.Running() {
		return record.NotRunning(c.ID)
	}
	p, err := c.process()
	if err != nil {
		return err
	}
	if err := p.resize(e.deps.detached(ctx), height, width); err != nil {
		return err
	}
	e.deps.publish(rec, events.ActionResize, map[string]string{"height": strconv.Itoa(int(height)), "width": strconv.Itoa(int(width))})
	return nil
}
