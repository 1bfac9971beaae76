package storage

import (
	"context"
	"slices"

	ctrmount "github.com/containerd/containerd/v2/core/mount"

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
