package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/checkout"
)

// Contents works with what is in the volumes of a Store: the files of databases, and copies of shipped files.
type Contents struct{ Store *Store }

// manifestDir is the directory beside a volume's record in which package checkout describes a copy of shipped files.
const manifestDir = "manifests"

// unwritten reports whether the volume is a copy of shipped files in which no write has been found yet. Such a volume is not
// reported to the swarm.
func (r record) unwritten() bool {
	_, labelled := r.Labels[cluster.LabelUnwritten]
	return labelled && cluster.IsCopy(r.Name) && r.onDisk()
}

// withCopy opens a volume that is a copy, calls do with it, and saves r if r.Copy has changed. It first drops the users that
// have ended, except the container leaving, which may be "". The caller holds the volume's lock.
func (c Contents) withCopy(r *record, leaving string, do func(*checkout.Volume) error) error {
	before := r.Copy
	r.Copy.Users = slices.DeleteFunc(slices.Clone(before.Users), func(u checkout.User) bool {
		// Drop the users that have ended. Until the store has adopted the running containers, it cannot tell them apart.
		return c.Store.adopted.Load() && u.Container != leaving && !c.Store.using.has(r.Name, u.Container)
	})
	v, err := checkout.Open(c.Store.dataOf(*r), filepath.Join(c.Store.dir(r.Name), manifestDir), &r.Copy)
	if err == nil {
		err = do(v)
		v.Close()
	}
	if r.Copy.Written != "" {
		delete(r.Labels, cluster.LabelUnwritten)
	}
	if r.Copy.Written != before.Written || r.Copy.Conflict != before.Conflict {
		defer Keeper(c).signal()
	}
	if !reflect.DeepEqual(r.Copy, before) {
		err = errors.Join(err, c.Store.save(*r))
	}
	if err != nil {
		return fmt.Errorf("volume %s: %w", r.Name, err)
	}
	return nil
}

// StartCopy brings the files of a source into a volume that a container has mounted. It returns the directory of the
// volume that has cluster.FilesDir for that container.
func (c Contents) StartCopy(ctx context.Context, name, container string, src checkout.Source) (tree string, err error) {
	err = c.Store.edit(ctx, name, func(r record) error {
		return c.withCopy(&r, "", func(v *checkout.Volume) error {
			tree, err = v.Start(ctx, container, src)
			return err
		})
	})
	if err == nil && tree == "" { // edit does nothing if the volume does not exist
		err = errs.NotFoundf("get %s: no such volume", name)
	}
	return tree, err
}

// stopCopy takes note that a container has ended, if it has used a copy. The caller holds the volume's lock.
func (c Contents) stopCopy(ctx context.Context, r record, container string) error {
	if !slices.ContainsFunc(r.Copy.Users, func(u checkout.User) bool { return u.Container == container }) {
		return nil
	}
	return c.withCopy(&r, container, func(v *checkout.Volume) error { return v.Stop(context.WithoutCancel(ctx), container) })
}

// AdoptCopy is StartCopy for a container that already has its own files in dir: it renames them into the volume. If dir is on
// another file system, it calls copyTo to copy them to a temporary directory first. copyTo must be nil while the container
// runs, and the call then fails with unix.EXDEV. Once the files are in the volume, tree is set even if there is an error.
func (c Contents) AdoptCopy(ctx context.Context, name, container string, src checkout.Source, dir string, copyTo func(string) error) (tree string, err error) {
	err = c.Store.edit(ctx, name, func(r record) error {
		return c.withCopy(&r, container, func(v *checkout.Volume) error {
			if tree, err = v.Adopt(container, src, dir); !errors.Is(err, unix.EXDEV) || copyTo == nil {
				return err
			}
			tmpDir, err := os.MkdirTemp(c.Store.root, creatingPrefix)
			if err != nil {
				return err
			}
			defer os.RemoveAll(tmpDir)
			if err := copyTo(tmpDir); err != nil {
				return err
			}
			unix.Sync()
			tree, err = v.Adopt(container, src, tmpDir)
			return err
		})
	})
	return tree, err
}

// disposable reports whether a volume is a copy without writes. The caller holds its lock.
func (c Contents) disposable(r *record) bool {
	// The scan removes the label that unwritten reads, if it finds a write.
	return r.unwritten() && c.withCopy(r, "", func(v *checkout.Volume) error { return v.Scan(nil) }) == nil && r.unwritten()
}
