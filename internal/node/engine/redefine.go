package engine

import (
	"context"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// Redefine replaces the options of a container that does not run, and keeps its image and the files that it has
// written. It is for the containers of plugins, which have no volumes.
func Redefine(ctx context.Context, e *Engine, ref string, req container.CreateRequest) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.runLocked(ctx, func(ctx context.Context) error {
		d, old := e.deps, c.View()
		if old.State.Running() {
			return errs.Conflictf("container %s is running", c.ID)
		}
		img, err := d.images.ResolveFor(ctx, old.ImageID, nil)
		if err != nil {
			return err
		}
		n := newCreation(d, CreateRequest{Request: req}, img)
		rec := &n.rec
		rec.ID, rec.Name, rec.Created, rec.RunDir, rec.Snapshot, rec.State = old.ID, old.Name, old.Created, old.RunDir, old.Snapshot, old.State
		if _, err := n.validate(); err != nil {
			return err
		}
		if err := d.storage.CreateMounts(ctx, rec, confine.Origin{}); err != nil {
			return err
		}
		if err := d.storage.WriteHostname(*rec); err != nil {
			return err
		}
		return c.Update(func(r *record.Record) { *r = *rec })
	})
}
