package engine

import (
	"context"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
)

// LayerData works with the data that containers have written to their own layers.
type LayerData struct{ Engine *Engine }

// LayerDirs are the directories of a container's file system. The container may change Written at any time.
type LayerDirs struct {
	Written string
	Image   []string
}

// Dirs returns the directories of a container.
func (l LayerData) Dirs(ctx context.Context, id string) (dirs LayerDirs, _ error) {
	c, err := l.Engine.find(id)
	if err != nil {
		return dirs, err
	}

	layer, err := l.Engine.deps.storage.Layer(l.Engine.deps.namespaced(ctx), c.View())
	if err != nil {
		return dirs, err
	}

	if dirs.Written, dirs.Image = rootfs.WrittenDir(layer), rootfs.LayerDirs(layer); dirs.Written == "" {
		return dirs, errs.NotImplementedf("this snapshotter does not keep layers in directories")
	}

	return dirs, nil
}

// CopyToVolume creates a volume, and copies a directory or a SQLite file of a container that has ended to its top. After an
// interruption, another call completes the copy.
func (l LayerData) CopyToVolume(ctx context.Context, id, path string, to volume.CreateRequest) error {
	c, err := l.Engine.find(id)
	if err != nil {
		return err
	}

	return c.locked(ctx, func() error {
		if c.View().State.Running() || c.isRemoved() {
			return errs.Conflictf("the container runs, or has been removed")
		}
		if err := c.awaitRelease(ctx); err != nil {
			return err
		}

		return l.Engine.deps.storage.CopyToVolume(l.Engine.deps.namespaced(ctx), c.View(), path, to)
	})
}

// Remove removes a container whose data is no longer needed.
func (l LayerData) Remove(ctx context.Context, id string, opts RemoveOptions) error {
	return l.Engine.Remove(ctx, id, opts)
}
