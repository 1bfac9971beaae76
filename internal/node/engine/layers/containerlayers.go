package layers

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
)

// Each container has a writable layer on top of its image's, whose key is the container's id.

// ownerLabel has the data root of the daemon that owns a container's layer: several daemons may share an
// external containerd.
const ownerLabel = "dev.skep.data-root"

// CreateLayer creates a container's layer on top of another one.
func (s *Store) CreateLayer(ctx context.Context, owner, id, below string) error {
	_, err := s.Client.SnapshotService(s.Snapshotter).Prepare(ctx, id, below, owned(owner))
	return err
}

// View creates a read-only snapshot of the layer top, which keeps the layers of an image that a container mounts.
func (s *Store) View(ctx context.Context, owner, id, top string) error {
	_, err := s.Client.SnapshotService(s.Snapshotter).View(ctx, id, top, owned(owner))
	return err
}

// owned labels a snapshot with its owner, and as a root for the garbage collector, which therefore keeps it.
func owned(owner string) snapshots.Opt {
	return snapshots.WithLabels(map[string]string{"containerd.io/gc.root": time.Now().UTC().Format(time.RFC3339), ownerLabel: owner})
}

// Sweep removes an owner's writable layers and views, except those for whose key keep returns true.
func (s *Store) Sweep(ctx context.Context, owner string, keep func(id string) bool) error {
	sn := s.Client.SnapshotService(s.Snapshotter)
	var stale []string
	err := sn.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if info.Kind != snapshots.KindCommitted && info.Labels[ownerLabel] == owner && !keep(info.Name) {
			stale = append(stale, info.Name)
		}
		return nil
	})
	errs := []error{err}
	for _, name := range stale {
		if err := sn.Remove(ctx, name); err != nil && !errdefs.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("snapshot %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// Size returns the size of a layer with all layers below it, in bytes.
func (s *Store) Size(ctx context.Context, snapshotter, name string) (total int64) {
	sn := s.Client.SnapshotService(snapshotter)
	for name != "" {
		info, err := sn.Stat(ctx, name)
		if err != nil {
			return total
		}
		if use, err := sn.Usage(ctx, name); err == nil {
			total += use.Size
		}
		name = info.Parent
	}
	return total
}
