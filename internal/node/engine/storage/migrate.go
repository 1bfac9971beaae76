package storage

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
)

// This file converts the storage of the containers that earlier releases have started.

// justHalted is how long ago the shutdown of the host may have stopped a task whose writes still count.
const justHalted = 24 * time.Hour

// AdoptCopies moves the writable files that a task of skep 1.2 has for itself into their volumes, if rec says that it runs
// or ran until the host went down; runs is true only if its process is still alive. It returns the task's new mounts, or
// nil if they are the same.
func (s *Store) AdoptCopies(ctx context.Context, rec record.Record, runs bool) (mounts []record.Mount) {
	st := rec.State
	ranUntilShutdown := st.Halted && st.WasRunning && time.Since(st.Finished) <= justHalted
	if s.Contents == nil || !st.Running() && !ranUntilShutdown {
		return nil
	}
	for n, old := range rec.Mounts {
		m, ok := spec.CopyMount(rec, old)
		if !ok {
			continue
		}
		tree, err := s.adoptCopy(ctx, rec, n, &m, runs)
		if err != nil {
			s.Log.Warn("what a task has written to a project's files is not kept yet", "container", rec.ID[:12], "path", m.Destination, "err", err)
		}
		if tree != "" {
			if mounts == nil {
				mounts = slices.Clone(rec.Mounts)
			}
			mounts[n] = spec.InTree(m, tree)
		}
	}
	return mounts
}

// adoptCopy is AdoptCopies for mount n, whose successor is m, and returns the tree that has got the files, or "". The
// snapshot that had the files becomes a view of their image.
func (s *Store) adoptCopy(ctx context.Context, rec record.Record, n int, m *record.Mount, runs bool) (tree string, err error) {
	snapshots, key := s.Layers.Client.SnapshotService(rec.Snapshot), imageKey(rec.ID, n)
	own, err := dirOf(snapshots.Mounts(ctx, key))
	if err != nil {
		return "", err
	} else if _, err := os.Lstat(filepath.Join(own, cluster.FilesDir)); err != nil {
		return "", nil // the files have been adopted already
	} else if info, err := snapshots.Stat(ctx, key); err != nil || info.Parent != "" { // the snapshot is the view already
		return "", err
	}
	img, err := s.FindImage(ctx, m.Files)
	// As in keepCopy, a stack gets no copy of the files of another stack.
	if err != nil || m.Spec.VolumeOptions.Labels[cluster.LabelStack] != img.Config.Config.Labels[cluster.LabelFilesOf] {
		return "", err
	}
	v, err := s.Volumes.Hold(ctx, volume.CreateRequest{Name: m.Name, Labels: m.Spec.VolumeOptions.Labels}, rec.ID)
	if err != nil {
		return "", err
	}
	m.Driver, m.Source, m.Mode = v.Driver, v.Mountpoint, "z" // z gives the files a shared SELinux label
	var copyTo func(string) error
	if !runs {
		bind := func(dir string) []ctrmount.Mount {
			return []ctrmount.Mount{{Type: "bind", Source: dir, Options: []string{"bind"}}}
		}
		copyTo = func(dir string) error { return rootfs.CopyFor(s.viewPoint(), bind(dir), bind(own), rootfs.Owner{}) }
	}
	err = s.withShipped(ctx, rec, img, func(files []ctrmount.Mount) error {
		dir, err := dirOf(files, nil)
		if err == nil {
			tree, err = s.Contents.AdoptCopy(ctx, m.Name, rec.ID, spec.CopySource(rec, *m, dir), own, copyTo)
		}
		return err
	})
	if !runs || tree == "" { // only a running task that uses the volume keeps the hold
		err = errors.Join(err, s.Volumes.Unmount(ctx, m.Name, rec.ID))
	}
	if tree != "" {
		err = cmp.Or(err, snapshots.Remove(ctx, key), s.Layers.View(ctx, s.DataRoot, key, img.ChainID))
	}
	return tree, err
}
