package engine

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Remove removes a container with all that belongs to it.
func (e *Engine) Remove(ctx context.Context, ref string, opts RemoveOptions) error {
	defer e.deps.metrics.Observe(counters.Containers, "delete", time.Now())
	if opts.Link {
		return e.removeLink(ctx, ref)
	}
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	if !opts.Force {
		return c.runLocked(ctx, func(ctx context.Context) error { return c.remove(ctx, opts) })
	}
	return e.deps.runDetached(ctx, func(ctx context.Context) error {
		defer c.forced.begin()()
		// It is killed before the lock is taken: a stop with a long timeout may hold the lock.
		if err := c.killForRemoval(ctx); err != nil {
			return err
		}
		if err := c.lock(e.deps.ctx); err != nil {
			return errClosing
		}
		defer c.unlock()
		if c.isRemoved() {
			return nil // the exit removed it (--rm)
		}
		return c.remove(ctx, opts)
	})
}

// killForRemoval kills the container if it runs, and cancels a restart that is due.
func (c *Container) killForRemoval(ctx context.Context) error {
	c.restarts.stop()
	r := c.lastRun()
	if !c.View().State.Running() || r == nil {
		return nil
	}
	c.Mu.Lock()
	c.Rec.State.UserStop = true // only in memory: the record is going to be removed
	c.Mu.Unlock()
	if err := c.resumeIfPaused(ctx); err != nil {
		return err
	}
	return r.kill(ctx)
}

// remove removes the container. The lock is held.
func (c *Container) remove(ctx context.Context, opts RemoveOptions) error {
	d, rec := c.deps, c.View()
	if c.isRemoved() {
		return errs.NotFoundf("No such container: %s", c.ID)
	}
	switch {
	case rec.State.Status == container.StatePaused:
		return errs.Conflictf("cannot remove container \"/%s\": container is paused and must be unpaused first", rec.Name)
	case rec.State.Running():
		if !opts.Force {
			return errs.Conflictf("cannot remove container \"/%s\": container is running: stop the container before removing or force remove", rec.Name)
		}
		// It was started again before the removal had the lock.
		if err := c.killForRemoval(ctx); err != nil {
			return err
		}
	case rec.State.Status == container.StateRestarting && !opts.Force:
		return errs.Conflictf("cannot remove container \"/%s\": container is restarting: stop the container before removing or force remove", rec.Name)
	}
	c.restarts.stop()
	c.copies.end(c.ID)
	if err := c.awaitReleaseOrUnresponsive(ctx); err != nil {
		return err
	}
	purge := opts.Volumes || rec.HostConfig.AutoRemove
	err := c.Update(func(r *record.Record) { // if the daemon dies now, the next one continues
		r.State.Status, r.State.Purge = container.StateRemoving, purge
	})
	if err != nil { // a full disk must not prevent the removal of what fills it
		c.log().Warn("removal not recorded", "err", err)
	}
	rec = c.View()
	if d.beforeRemoval != nil {
		d.beforeRemoval(ctx, rec)
	}
	if err := d.erase(ctx, rec, purge); err != nil {
		_ = c.Update(func(r *record.Record) { r.State.Status, r.State.Error = container.StateDead, err.Error() })
		return fmt.Errorf("container %s: %w", c.ID[:12], err)
	}
	d.records.Drop(c.ID)
	d.forget(c.ID)
	d.execs.forget(c.ID)
	d.publish(rec, events.ActionDestroy, nil)
	c.Mu.Lock()
	c.removed = true
	c.notify()
	c.Mu.Unlock()
	c.attaches.fail(errs.NotFoundf("No such container: %s", c.ID))
	return nil
}

// removeLater removes, in the background, a container of --rm that has exited, or one whose removal
// an earlier daemon did not finish.
func (c *Container) removeLater() {
	d := c.deps
	d.work.Go(func() {
		// The lock is taken only after the release, so that a user's removal is not blocked meanwhile and can report a
		// shim that hangs.
		if c.awaitRelease(d.ctx) != nil || c.lock(d.ctx) != nil {
			return // the next engine removes it
		}
		defer c.unlock()
		st := c.View().State
		if st.Running() || st.Status == container.StateRestarting {
			return // it was started again
		}
		err := c.remove(d.detached(d.ctx), RemoveOptions{Volumes: st.Purge})
		if err != nil && !errdefs.IsNotFound(err) {
			c.log().Warn("container not removed", "err", err)
		}
	})
}

// removeLink removes a link, PARENT/ALIAS, as rm --link does. The containers stay.
func (e *Engine) removeLink(ctx context.Context, name string) error {
	parent, alias, ok := strings.Cut(strings.Trim(name, "/"), "/")
	if !ok {
		if _, err := e.find(name); err != nil {
			return err
		}
		return errs.Invalidf("Conflict, cannot remove the default link name of the container")
	}
	c, err := e.find(parent)
	if err != nil {
		return err
	}
	return c.locked(ctx, func() error {
		hc := *c.View().HostConfig
		remainingLinks := record.Unlink(hc.Links, alias)
		if len(remainingLinks) == len(hc.Links) {
			return errs.NotFoundf("Cannot get parent /%s for link /%s/%s", parent, parent, alias)
		}
		// The record changes last: after a failure or a crash, the command can be repeated.
		if err := c.deps.endpoints.Unlink(c.deps.detached(ctx), c.ID, alias); err != nil {
			return err
		}
		hc.Links = remainingLinks
		return c.Update(func(r *record.Record) {
			r.HostConfig, r.Endpoints = &hc, slices.Clone(r.Endpoints)
			for i := range r.Endpoints {
				settings := r.Endpoints[i].Settings.Copy()
				settings.Links = record.Unlink(settings.Links, alias)
				r.Endpoints[i].Settings = settings
			}
		})
	})
}

// Prune removes the containers that do not run and pass the filters (label, label!, until), except for the ids in keep.
func (e *Engine) Prune(ctx context.Context, f filters.Filters, keep []string) (container.PruneReport, error) {
	report := container.PruneReport{ContainersDeleted: []string{}}
	matches, err := record.Prunable(f)
	if err != nil {
		return report, err
	}
	for _, rec := range e.deps.records.All() {
		if !matches(rec) || slices.Contains(keep, rec.ID) || e.cfg.Holds != nil && e.cfg.Holds(ctx, rec.ID) {
			continue
		}
		size := e.deps.storage.Written(e.deps.ctx, rec)
		if err := e.Remove(ctx, rec.ID, RemoveOptions{}); err != nil {
			if errdefs.IsNotFound(err) || errdefs.IsConflict(err) {
				continue
			}
			return report, err
		}
		report.ContainersDeleted = append(report.ContainersDeleted, rec.ID)
		report.SpaceReclaimed += uint64(max(size, 0))
	}
	e.deps.events.Publish(events.ContainerEventType, events.ActionPrune, events.Actor{Attributes: map[string]string{"reclaimed": strconv.FormatUint(report.SpaceReclaimed, 10)}})
	return report, nil
}
