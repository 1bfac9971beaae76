package engine

import (
	"context"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/node/engine/bundle"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// watch waits for the exit in the background, and handles it.
func (r *run) watch() {
	r.c.deps.work.Go(func() {
		if exit, ok := r.waitForExit(); ok {
			r.handleExit(exit)
		}
	})
}

// waitForExit waits until the shim reports the exit, or the kernel that the shim is gone. It
// returns false if the engine closes first: the container goes on running.
func (r *run) waitForExit() (stdio.Exit, bool) {
	d := r.c.deps
	for {
		resp, err := r.process().wait(d.ctx)
		switch {
		case d.ctx.Err() != nil:
			return stdio.Exit{}, false
		case err == nil:
			return stdio.Exit{Code: r.exitCode(int(resp.ExitStatus)), At: resp.ExitedAt.AsTime()}, true
		case errdefs.IsNotFound(err):
			r.c.log().Warn("shim has exited, its container is lost", "shim", r.shim.Name, "err", err)
			return d.bundles.Exit(r.c.View()), true
		}
		r.c.log().Warn("shim does not report whether a container runs, retrying", "shim", r.shim.Name, "err", err)
		select {
		case <-time.After(time.Second):
		case <-d.ctx.Done():
		}
	}
}

// handleExit releases what the run held, records and publishes the exit, and applies the restart
// policy.
func (r *run) handleExit(exit stdio.Exit) {
	c, d := r.c, r.c.deps
	ctx := context.WithoutCancel(d.ctx)
	close(r.exited)
	rec := c.View()
	oom := r.checkOOM()
	r.release(ctx, &rec)
	if rec.State.Running() { // otherwise its start was not published either
		d.publishVolumes(rec, events.ActionUnmount)
	}

	c.Mu.Lock()
	uptime := exit.At.Sub(rec.State.Started)
	delay, restart := c.restarts.next(exit.Code, uptime)
	restarting := c.restarting
	c.Mu.Unlock()
	c.updateState(func(cur *record.Record) {
		cur.Endpoints, cur.Sandbox = record.Ended(cur.Endpoints), record.Sandbox{} // the networks may have changed meanwhile
		st := &cur.State
		st.Pid, st.ExitCode, st.Finished, st.OOM, st.Error = 0, exit.Code, exit.At.UTC(), oom, exit.Reason
		st.Status = container.StateExited
		if restart || restarting {
			st.Status = container.StateRestarting
		}
		if restart {
			cur.Restarts++
		}
		if st.Health != nil {
			h := *st.Health
			h.Status = container.Unhealthy
			st.Health = &h
		}
		rec = *cur
		c.exits++
		c.notify()
	})

	attributes := map[string]string{"exitCode": strconv.Itoa(exit.Code), "execDuration": strconv.Itoa(int(uptime.Seconds()))}
	if restart || restarting {
		attributes["restarting"] = "true"
	}
	d.publish(rec, events.ActionDie, attributes)

	c.log().Debug("container exited", "code", exit.Code)
	close(r.released)
	switch {
	case restart:
		c.restarts.schedule(delay)
	case rec.HostConfig.AutoRemove && !restarting:
		c.removeLater()
	}
}

// release releases the process, the networks, the volumes and the bundle of a run that has
// exited. What cannot be released is logged.
func (r *run) release(ctx context.Context, rec *record.Record) {
	d := r.c.deps
	warn := func(what string, err error) {
		if err != nil {
			r.c.log().Warn("not released after a container's exit", "what", what, "err", err)
		}
	}
	if r.shim != nil {
		if err := r.process().delete(ctx); err != nil {
			if !errdefs.IsNotFound(err) {
				warn("process", err)
			}
			d.bundles.ForceDelete(ctx, *rec)
			_ = r.process().delete(ctx) // now the shim can forget it
		}
		d.shims.Release(ctx, r.shim)
	} else {
		d.bundles.ForceDelete(ctx, *rec)
	}
	warn("network", d.endpoints.Leave(ctx, rec))
	d.storage.AdoptCopies(d.detached(ctx), *rec, false) // those on another file system than the volumes
	warn("volumes", d.storage.Unmount(r.unmountCtx, *rec))
	warn("bundle", bundle.Remove(rec.RunDir))
}
