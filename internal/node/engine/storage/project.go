package storage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
)

// isShipped reports whether a mount has shipped files of a Compose project.
func isShipped(m record.Mount) bool { return m.Type == mount.TypeImage && cluster.IsFiles(m.Name) }

// keepShipped creates the snapshot for a mount of shipped files: a view of the image if that suffices, and otherwise a copy
// that belongs to the container's user. targets are those of all mounts of the container.
func (s *Store) keepShipped(ctx context.Context, rec record.Record, m *record.Mount, img image.Image, targets []string) error {
	user, err := s.userOf(ctx, rec)
	if err != nil {
		return err
	}
	var mountPoints []string
	for _, target := range targets {
		if below, ok := strings.CutPrefix(target, m.Destination+"/"); ok {
			mountPoints = append(mountPoints, below)
		}
	}
	m.RW = !m.Spec.ReadOnly
	key := imageKey(rec.ID, len(rec.Mounts))
	return s.withShipped(ctx, rec, img, func(files []ctrmount.Mount) error {
		if !m.RW {
			shareable, err := rootfs.Shareable(s.viewPoint(), rootfs.Bind{Layers: files, Subpath: spec.Subpath(*m)}, user, mountPoints)
			if err != nil {
				return err
			}
			if shareable && rootfs.Overlaid(files) && s.Spec.HasUserNamespace(rec.HostConfig) {
				return s.linkShipped(ctx, rec, key, files)
			}
			if shareable {
				_, err := s.viewShipped(ctx, rec, key, img)
				return err
			}
		}
		// An overlay would save the copy, but cannot be idmapped, nor mounted a second time for cp.
		if err := s.Layers.CreateLayer(ctx, s.DataRoot, key, ""); err != nil {
			return err
		}
		layer, err := s.Layers.Client.SnapshotService(rec.Snapshot).Mounts(ctx, key)
		if err != nil {
			return err
		}
		m.Mode = "Z" // private, for SELinux
		return rootfs.CopyFor(s.viewPoint(), layer, files, user)
	})
}

// linkShipped creates a snapshot with hard links to shipped files of several layers, whose overlay cannot be idmapped.
func (s *Store) linkShipped(ctx context.Context, rec record.Record, key string, files []ctrmount.Mount) error {
	if err := s.Layers.CreateLayer(ctx, s.DataRoot, key, ""); err != nil {
		return err
	}

	dir, err := dirOf(s.Layers.Client.SnapshotService(rec.Snapshot).Mounts(ctx, key))
	if err != nil {
		return err
	}

	return rootfs.LinkLayers(dir, rootfs.LayerDirs(files))
}

// viewShipped creates a read-only snapshot of shipped files. They have the time at which this node first used them.
func (s *Store) viewShipped(ctx context.Context, rec record.Record, key string, img image.Image) ([]ctrmount.Mount, error) {
	if err := s.Layers.View(ctx, s.DataRoot, key, img.ChainID); err != nil {
		return nil, err
	}
	files, err := s.Layers.Client.SnapshotService(rec.Snapshot).Mounts(ctx, key)
	if err != nil {
		return nil, err
	}
	return files, rootfs.Stamp(s.viewPoint(), files, cluster.FilesDir)
}

// withShipped calls use with a temporary snapshot of shipped files.
func (s *Store) withShipped(ctx context.Context, rec record.Record, img image.Image, use func([]ctrmount.Mount) error) error {
	key := rec.ID + imageKeySeparator + "source"
	files, err := s.viewShipped(ctx, rec, key, img)
	if err == nil {
		err = use(files)
	}
	return cmp.Or(err, s.Layers.Client.SnapshotService(rec.Snapshot).Remove(context.WithoutCancel(ctx), key))
}

// makeMountPoints creates the mount points that read-only shipped folders lack, which runc cannot do. sources has the
// host's path for each mount.
func makeMountPoints(mounts []record.Mount, sources []string) error {
	for i, outer := range mounts {
		if !isShipped(outer) && outer.Files == "" || outer.RW {
			continue
		}
		for j, inner := range mounts {
			if below, ok := strings.CutPrefix(inner.Destination, outer.Destination+"/"); ok {
				if err := rootfs.MakeMountPoint(sources[i], below, sources[j]); err != nil {
					return fmt.Errorf("mount %s: %w", inner.Destination, err)
				}
			}
		}
	}
	return nil
}

// splitSeeds separates the labels of a mount into those for its volume and the seeds, by their directories.
func splitSeeds(all map[string]string) (labels, seeds map[string]string) {
	labels, seeds = maps.Clone(all), map[string]string{}
	for key, ref := range all {
		if dir, ok := cluster.SeedDir(key); ok {
			seeds[dir] = ref
			delete(labels, key)
		}
	}
	return labels, seeds
}

// prepareFolder prepares a volume that replaces a project's folder. It fills empty directories from their seeds, creates
// the mount's subpath, and lets the container's user write there.
func (s *Store) prepareFolder(ctx context.Context, rec record.Record, m *record.Mount, seeds map[string]string, origin confine.Origin) error {
	unlock, err := s.filling.Lock(ctx, m.Name)
	if err != nil {
		return err
	}
	defer unlock()
	if m.Source, err = s.Volumes.Mount(ctx, m.Name, rec.ID); err != nil {
		return err
	}
	user, err := s.userOf(ctx, rec)
	if err != nil {
		return err
	} else if !m.RW {
		user = rootfs.Owner{}
	}
	parentsFirst := func(a, b string) int { return strings.Compare(filepath.Join("/", a), filepath.Join("/", b)) }
	for _, dir := range slices.SortedFunc(maps.Keys(seeds), parentsFirst) {
		if err := s.seed(ctx, rec, rootfs.Bind{Source: m.Source, Subpath: dir, Downward: m.Lent}, seeds[dir], user, origin); err != nil {
			return fmt.Errorf("filling volume %s: %w", m.Name, err)
		}
	}
	folder := rootfs.Bind{Source: m.Source, Subpath: spec.Subpath(*m), Downward: m.Lent}
	if err := rootfs.MakeSubpath(s.viewPoint(), folder); err != nil {
		return fmt.Errorf("volume %s: subpath %s: %w", m.Name, folder.Subpath, err)
	}
	var owner rootfs.Owner
	var mode uint32
	if _, err := fmt.Sscanf(m.Spec.VolumeOptions.Labels[cluster.LabelOwner], "%d:%d:%o", &owner.UID, &owner.GID, &mode); err == nil {
		if user.UID != 0 {
			owner = user
		}
		if err := rootfs.MakeLike(s.viewPoint(), folder, owner, mode); err != nil {
			return fmt.Errorf("volume %s: %w", m.Name, err)
		}
	}
	if user.UID == 0 {
		return nil
	}
	return rootfs.MakeWritable(s.viewPoint(), folder, user, len(seeds) > 0)
}

// seed fills a directory of a volume with the shipped files ref, if it is missing or empty. user gets them, unless that is root.
func (s *Store) seed(ctx context.Context, rec record.Record, dir rootfs.Bind, ref string, user rootfs.Owner, origin confine.Origin) error {
	if !cluster.IsFiles(ref) || !filepath.IsLocal(dir.Subpath) {
		return errs.Invalidf("the label %s must name shipped files and a directory in the volume", cluster.LabelSeed)
	}
	img, err := s.FindImage(ctx, ref)
	if err != nil {
		return err
	}
	if err := cmp.Or(origin.Sealing.CheckFiles(img.Config.Config.Labels), origin.CheckFiles(img.Config.Config.Labels)); err != nil {
		return err
	}
	if err := rootfs.MakeSubpath(s.viewPoint(), dir); err != nil {
		return err
	}
	return s.withShipped(ctx, rec, img, func(files []ctrmount.Mount) error {
		return rootfs.FillFor(s.viewPoint(), dir, files, cluster.FilesDir, user)
	})
}

// userOf returns the user of a container's main process.
func (s *Store) userOf(ctx context.Context, rec record.Record) (rootfs.Owner, error) {
	layer, err := s.Layer(ctx, rec)
	if err != nil {
		return rootfs.Owner{}, err
	}
	user, _, err := rootfs.User(layer, rec.Config.User, nil)
	return rootfs.Owner{UID: int(user.UID), GID: int(user.GID)}, err
}
