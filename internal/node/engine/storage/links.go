package storage

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Link makes a path in the layer of a new container a symbolic link into one of its volumes; see labels.Link.
func (s *Store) Link(ctx context.Context, rec record.Record, l labels.FileLink) error {
	if hiding := mountAt(rec, l.Path); hiding != nil {
		return errs.Invalidf("the label %s: %s lies in the mount at %s, and needs no link", labels.Link, l.Path, hiding.Destination)
	}

	m := mountAt(rec, path.Dir(l.Target))
	if m == nil || m.Type != mount.TypeVolume || m.Files != "" {
		return errs.Invalidf("the label %s: %s lies in no volume", labels.Link, l.Target)
	}

	layer, err := s.Layer(ctx, rec)
	if err != nil {
		return err
	}
	link := rootfs.Link{Point: s.viewPoint(), Layer: layer, Path: l.Path, Target: l.Target}
	if link.User, err = s.userOf(ctx, rec); err != nil {
		return err
	}

	if m.RW {
		unlock, err := s.filling.Lock(ctx, m.Name)
		if err != nil {
			return err
		}
		defer unlock()

		source, err := s.Volumes.Mount(ctx, m.Name, rec.ID)
		if err != nil {
			return err
		}

		to := rootfs.Bind{Source: source, Subpath: spec.Subpath(*m), Downward: m.Lent}
		if err := link.PrepareTarget(to, strings.TrimPrefix(l.Target, m.Destination)); err != nil {
			return fmt.Errorf("link to %s: %w", l.Target, err)
		}
	}

	if err := link.Create(); err != nil {
		return fmt.Errorf("link at %s: %w", l.Path, err)
	}

	return nil
}

// mountAt returns the innermost mount of a container that contains a path, or nil.
func mountAt(rec record.Record, file string) (innermost *record.Mount) {
	for _, m := range rec.Mounts {
		if cluster.Within(file, m.Destination) && (innermost == nil || len(m.Destination) > len(innermost.Destination)) {
			innermost = &m
		}
	}

	return innermost
}

// CopyToVolume creates a volume, and copies a directory or a SQLite file in the layer of an ended container to its top.
func (s *Store) CopyToVolume(ctx context.Context, rec record.Record, file string, to volume.CreateRequest) (err error) {
	if s.Volumes == nil {
		return errs.Unavailablef("this engine has no volumes")
	}

	layer, err := s.Layer(ctx, rec)
	if err != nil {
		return err
	}

	holder := rec.ID + "/copy"
	if _, err := s.Volumes.Hold(ctx, to, holder); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Volumes.Unmount(context.WithoutCancel(ctx), to.Name, holder)) }()

	source, err := s.Volumes.Mount(ctx, to.Name, holder)
	if err != nil {
		return err
	}

	return rootfs.CopyOut(s.viewPoint(), rootfs.Bind{Source: source}, layer, file)
}
