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
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/checkout"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
)

// The methods in this file give a task the volume with its copy of shipped files; see cluster.LabelCopy.

// keepCopy creates the volume for m, a result of spec.CopyMount, and a view of the image that the volume is filled from.
// m must be the next mount that is appended to rec.Mounts, since the key of the view has its index.
func (s *Store) keepCopy(ctx context.Context, rec record.Record, m *record.Mount, img image.Image, origin confine.Origin) error {
	if stack := m.Spec.VolumeOptions.Labels[cluster.LabelStack]; stack != img.Config.Config.Labels[cluster.LabelFilesOf] {
		return errs.Invalidf("mount %s: these are not the files of the stack %s", m.Destination, stack)
	} else if _, err := s.viewShipped(ctx, rec, imageKey(rec.ID, len(rec.Mounts)), img); err != nil {
		return err
	}
	const shared = false // the mount is not from --volumes-from
	return s.createVolume(ctx, rec, m, origin, shared)
}

// startCopy brings the files of mount n into its volume, and notes in the record where they are.
func (s *Store) startCopy(ctx context.Context, rec *record.Record, n int) error {
	m := rec.Mounts[n]
	dirs, ids, err := s.layersOf(ctx, *rec, imageKey(rec.ID, n))
	if err != nil {
		return err
	}
	user, err := s.userOf(ctx, *rec)
	if err != nil {
		return err
	}
	src := spec.CopySource(*rec, m, dirs[0])
	src.Changes, src.LayerIDs = dirs[1:], ids
	if m.RW && user.UID != 0 {
		src.Owner = new(checkout.Owner(user))
	}
	tree, err := s.Contents.StartCopy(ctx, m.Name, rec.ID, src)
	if err == nil {
		rec.Mounts[n] = spec.InTree(m, tree)
	}
	return err
}

var errSnapshotter = errs.NotImplementedf("this snapshotter cannot keep what tasks write to a project's files")

// layersOf returns the directories of a view of shipped files, the lowest first, and an id for the content of each.
func (s *Store) layersOf(ctx context.Context, rec record.Record, key string) (dirs, ids []string, err error) {
	snapshots := s.Layers.Client.SnapshotService(rec.Snapshot)
	view, err := snapshots.Mounts(ctx, key)
	if err != nil {
		return nil, nil, err
	}
	if dirs = rootfs.LayerDirs(view); dirs == nil {
		return nil, nil, errSnapshotter
	}

	// The name of an image's snapshot is its chain id. A manifest stores the id with each file, so it is shortened.
	const idLength = 16
	for range dirs {
		info, err := snapshots.Stat(ctx, key)
		if err != nil {
			return nil, nil, err
		}
		key = info.Parent
		ids = append(ids, key[max(0, len(key)-idLength):])
	}
	slices.Reverse(ids)

	return dirs, ids, nil
}

// dirOf returns the directory of a snapshot with at most one layer. Its arguments are the results of Snapshotter.Mounts.
func dirOf(snapshot []ctrmount.Mount, err error) (string, error) {
	if err != nil {
		return "", err
	} else if len(snapshot) != 1 || snapshot[0].Type != "bind" {
		return "", errSnapshotter
	}
	return snapshot[0].Source, nil
}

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
