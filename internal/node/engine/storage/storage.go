// Package storage keeps the file systems of containers: the writable layer on top of the
// image, and the volumes, directories and images that are mounted into it. It never reads
// or writes a container's files by a path of the host: that happens in a rootfs.View.
// engine calls it, and bundle.
package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/checkout"
	"github.com/skep-dev/skep/internal/node/engine/dbguard"
	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
)

// Volumes is the volume store. All methods but Create are idempotent.
type Volumes interface {
	Create(ctx context.Context, req volume.CreateRequest) (volume.Volume, error)
	// Hold is Create for a container that is being created: the volume cannot be removed
	// before it is unmounted for that holder.
	Hold(ctx context.Context, req volume.CreateRequest, holder string) (volume.Volume, error)
	Mount(ctx context.Context, name, holder string) (path string, err error)
	// Unmount goes on when ctx ends, but does not wait for a plugin any longer.
	Unmount(ctx context.Context, name, holder string) error
	// RemoveAnonymous removes a volume that was created without a name, unless the swarm has taken it over.
	RemoveAnonymous(ctx context.Context, name string) error
	// Adopt replaces the holders of all volumes, after a restart of the daemon.
	Adopt(ctx context.Context, holders map[string][]string) error
}

// Contents works with what is in volumes.
type Contents interface {
	dbguard.Volumes
	// StartCopy and AdoptCopy return the directory of a volume that has a container's copy of shipped files.
	StartCopy(ctx context.Context, name, holder string, src checkout.Source) (tree string, err error)
	AdoptCopy(ctx context.Context, name, holder string, src checkout.Source, dir string, copyTo func(string) error) (tree string, err error)
}

// Store keeps the file systems of one daemon's containers. Its fields are set before use.
// Contexts have containerd's namespace.
type Store struct {
	DataRoot, ExecRoot string
	Spec               *spec.Daemon
	Records            *record.Store
	Layers             *layers.Store
	// Volumes may be nil: containers with volumes are then refused.
	Volumes  Volumes
	Contents Contents
	// FindImage returns the image that a reference means on this host's platform.
	FindImage func(ctx context.Context, ref string) (image.Image, error)
	Log       *slog.Logger

	filling keylock.Keyed // held, by the volume's name, while a volume is filled from an image
}

// Create creates the layer of a new container and decides its mounts, which it adds to the
// record. After an error, Delete removes what was created.
func (s *Store) Create(ctx context.Context, rec *record.Record, origin confine.Origin) error {
	if _, shipped := rec.Config.Labels[cluster.LabelFilesOf]; shipped { // the label is the image's
		return errs.Invalidf("the image %s has the files of a stack, and can only be mounted", rec.ImageName)
	}
	if err := s.Layers.CreateLayer(ctx, s.DataRoot, rec.ID, rec.ChainID); err != nil {
		return fmt.Errorf("snapshot of image %s: %w", rec.ImageName, err)
	}
	return s.CreateMounts(ctx, rec, origin)
}

// Delete removes a container's layer and unmounts its volumes. With volumes set, it also
// removes the anonymous volumes that no other container uses.
func (s *Store) Delete(ctx context.Context, rec record.Record, volumes bool) error {
	var errs []error
	keys := []string{rec.ID}
	for i, m := range rec.Mounts {
		if m.Type == mount.TypeImage || m.Files != "" {
			keys = append(keys, imageKey(rec.ID, i))
		}
	}
	snapshots := s.Layers.Client.SnapshotService(rec.Snapshot)
	for _, key := range keys {
		if err := snapshots.Remove(ctx, key); err != nil && !errdefs.IsNotFound(err) {
			errs = append(errs, err)
		}
	}
	errs = append(errs, s.UnmountBriefly(ctx, rec))
	if volumes && s.Volumes != nil {
		for _, m := range rec.Mounts {
			if m.Anonymous {
				errs = append(errs, s.removeVolume(ctx, m))
			}
		}
	}
	return errors.Join(errs...)
}

// removeVolume removes an anonymous volume that no other container uses. If a plugin fails or hangs, its volume stays,
// but the removal of the container goes on.
func (s *Store) removeVolume(ctx context.Context, m record.Mount) error {
	remove := func() error {
		if err := s.Volumes.RemoveAnonymous(ctx, m.Name); !errdefs.IsNotFound(err) && !errdefs.IsConflict(err) {
			return err
		}
		return nil
	}
	if !m.OfPlugin() {
		return remove()
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := remove(); err != nil {
			s.Log.Warn("anonymous volume of a removed container stays", "volume", m.Name, "err", err)
		}
	}()
	select {
	case <-done:
	case <-time.After(PluginGrace):
	}
	return nil
}

// Sweep removes the layers of this daemon's containers, except those for whose id keep returns true.
func (s *Store) Sweep(ctx context.Context, keep func(id string) bool) error {
	return s.Layers.Sweep(ctx, s.DataRoot, func(key string) bool {
		id, _, _ := strings.Cut(key, imageKeySeparator)
		return keep(id)
	})
}

// AdoptVolumes tells the volume store which running containers use which volumes: the last
// of them to end unmounts a volume, even if an earlier daemon mounted it.
func (s *Store) AdoptVolumes(ctx context.Context, running []record.Record) error {
	if s.Volumes == nil {
		return nil
	}
	holders := map[string][]string{}
	for _, rec := range running {
		for _, m := range rec.Mounts {
			if m.Type == mount.TypeVolume {
				holders[m.Name] = append(holders[m.Name], rec.ID)
			}
		}
	}
	return s.Volumes.Adopt(ctx, holders)
}

// imageKeySeparator separates a container's id from the index of a mount, in the key of the snapshot that keeps a
// mounted image.
const imageKeySeparator = "-"

func imageKey(id string, n int) string { return id + imageKeySeparator + strconv.Itoa(n) }

// Layer returns the mounts of a container's layer.
func (s *Store) Layer(ctx context.Context, rec record.Record) ([]ctrmount.Mount, error) {
	return s.Layers.Client.SnapshotService(rec.Snapshot).Mounts(ctx, rec.ID)
}

// Root returns the mounts of a container's own file system. For a running container that is
// a bind of its root directory, since a layer must not be mounted twice.
func (s *Store) Root(ctx context.Context, rec record.Record) ([]ctrmount.Mount, error) {
	if rec.State.Running() {
		return []ctrmount.Mount{{Type: "bind", Source: filepath.Join(rec.RunDir, "rootfs"), Options: []string{"bind"}}}, nil
	}
	return s.Layer(ctx, rec)
}

// Written returns how many bytes a container has written to its layer.
func (s *Store) Written(ctx context.Context, rec record.Record) int64 {
	layer, err := s.Layer(ctx, rec)
	if err != nil {
		return 0
	}
	return rootfs.Written(layer)
}

// ImageSize returns the size of the layers that a container's own lies on, in bytes.
func (s *Store) ImageSize(ctx context.Context, rec record.Record) int64 {
	return s.Layers.Size(ctx, rec.Snapshot, rec.ChainID)
}

// Changes calls do with what a container has changed of its image's files.
func (s *Store) Changes(ctx context.Context, rec record.Record, do func(context.Context, rootfs.Layer) error) error {
	l := rootfs.Layer{Point: s.viewPoint()}
	var err error
	if l.Root, err = s.Layer(ctx, rec); err != nil {
		return fmt.Errorf("file system: %w", err)
	}
	if rootfs.Overlaid(l.Root) {
		return do(ctx, l)
	}
	// This snapshotter copies whole layers: the copy is compared with one of the image.
	ctx, done, err := s.Layers.Client.WithLease(ctx)
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))
	snapshots, key := s.Layers.Client.SnapshotService(rec.Snapshot), "compare-"+ident.New()
	if l.Below, err = snapshots.View(ctx, key, rec.ChainID); err != nil {
		return fmt.Errorf("file system: %w", err)
	}
	return errors.Join(do(ctx, l), snapshots.Remove(context.WithoutCancel(ctx), key))
}

// MakeViewPoint creates the directory that views are mounted on.
func (s *Store) MakeViewPoint() error { return os.MkdirAll(s.viewPoint(), 0o700) }

// viewPoint returns the empty directory that views are mounted on.
func (s *Store) viewPoint() string { return filepath.Join(s.ExecRoot, "view") }

// ownsPath reports whether the source of a bind is below the daemon's own directories, as a task's secrets are.
func (s *Store) ownsPath(source string) bool {
	return strings.HasPrefix(source, s.DataRoot+"/") || strings.HasPrefix(source, s.ExecRoot+"/")
}
