package storage

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
)

// View describes a container's files as the container sees them, with its volumes or
// without. The caller calls release when it is done, also after an error.
func (s *Store) View(ctx context.Context, rec record.Record, volumes bool) (v rootfs.View, release func(), err error) {
	release = func() {}
	v.Point, v.ReadOnly = s.viewPoint(), volumes && rec.HostConfig.ReadonlyRootfs
	if v.Root, err = s.Root(ctx, rec); err != nil {
		return v, release, err
	}
	if rec.State.Running() { // in a user namespace, its root directory is mounted with mapped ids
		if v.Users, err = rootfs.UsersOf(rec.State.Pid); err != nil {
			return v, release, err
		}
		release = v.Users.Close
	}
	if !volumes {
		return v, release, nil
	}
	users, holder := v.Users, rec.ID+"/"+ident.New()
	release = func() {
		users.Close()
		for _, m := range rec.Mounts {
			if m.Type == mount.TypeVolume {
				if err := s.Volumes.Unmount(context.WithoutCancel(ctx), m.Name, holder); err != nil {
					s.Log.Warn("volume not unmounted after a copy", "container", rec.ID[:12], "volume", m.Name, "err", err)
				}
			}
		}
	}
	for name, file := range s.EtcFiles(rec) {
		v.Binds = append(v.Binds, rootfs.Bind{Source: file, Target: "/etc/" + name, ReadOnly: rec.HostConfig.ReadonlyRootfs, Mapped: true})
	}
	for i, m := range rec.Mounts {
		if m.Type == mount.TypeTmpfs {
			continue // only the running container has it
		}
		b, err := s.viewBind(ctx, rec, i, holder)
		if err != nil {
			return v, release, err
		}
		v.Binds = slices.DeleteFunc(v.Binds, func(o rootfs.Bind) bool { return o.Target == b.Target })
		v.Binds = append(v.Binds, b)
	}
	slices.SortStableFunc(v.Binds, func(a, b rootfs.Bind) int {
		return cmp.Compare(strings.Count(a.Target, "/"), strings.Count(b.Target, "/"))
	})
	return v, release, nil
}

// viewBind returns mount n of a container for a view, and mounts its volume for the holder.
func (s *Store) viewBind(ctx context.Context, rec record.Record, n int, holder string) (b rootfs.Bind, err error) {
	m := rec.Mounts[n]
	b = rootfs.Bind{Source: m.Source, Subpath: spec.Subpath(m), Downward: m.Lent, Target: m.Destination, ReadOnly: !m.RW,
		Mapped: m.Type != mount.TypeBind || s.ownsPath(m.Source)}
	if o := m.Spec.BindOptions; o != nil {
		b.NonRecursive = o.NonRecursive
	}
	switch m.Type {
	case mount.TypeVolume:
		b.Source, err = s.Volumes.Mount(ctx, m.Name, holder)
	case mount.TypeImage:
		b.Layers, err = s.Layers.Client.SnapshotService(rec.Snapshot).Mounts(ctx, imageKey(rec.ID, n))
	}
	return b, err
}
