package rootfs

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// Fill copies an image's directory to a volume, or a subpath of one, if that is empty. An image
// without the directory is no error. After an error the volume is empty again, so that the next
// container fills it.
func Fill(point string, volume Bind, image []mount.Mount, dir string) error {
	if empty, err := volume.isEmpty(); err != nil || !empty {
		return err
	}
	const from, to = "/image", "/volume"
	volume.Target = to
	view := viewOf(point, Bind{Layers: image, Target: from, ReadOnly: true}, volume)
	return view.Enter(func() error {
		seed, err := continuity.RootPath(from, dir)
		if err != nil {
			return ignoreGone(err)
		}
		seeds, err := os.ReadDir(seed)
		if err != nil {
			return ignoreGone(err)
		}
		if err = continuity.CopyDir(to, seed); err == nil {
			return nil
		}
		errs := []error{err}
		for _, s := range seeds {
			errs = append(errs, os.RemoveAll(filepath.Join(to, s.Name())))
		}
		return errors.Join(errs...)
	})
}

// isEmpty reports whether a bind's source is a directory without files. It needs no view, which saves
// time for volumes that were filled before.
func (b Bind) isEmpty() (bool, error) {
	at, name := unix.AT_FDCWD, b.Source
	if b.Subpath != "" {
		below, err := b.openSubpath()
		if err != nil {
			return false, err
		}
		defer func() { _ = unix.Close(below) }()
		at, name = below, "."
	}
	fd, err := unix.Openat(at, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOTDIR) {
		return false, nil
	}
	if err != nil {
		return false, &os.PathError{Op: "open", Path: b.Source, Err: err}
	}
	dir := os.NewFile(uintptr(fd), b.Source)
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}

// HasFiles reports whether an image's directory dir has files.
func HasFiles(point string, image []mount.Mount, dir string) (has bool, err error) {
	const at = "/image"
	err = viewOf(point, Bind{Layers: image, Target: at, ReadOnly: true}).Enter(func() error {
		inside, err := continuity.RootPath(at, dir)
		if err != nil {
			return ignoreGone(err)
		}
		files, err := os.ReadDir(inside)
		has = len(files) > 0
		return ignoreGone(err)
	})
	return has, err
}

// Written returns how many bytes a container has written to its layer.
func Written(rootfs []mount.Mount) int64 {
	if len(rootfs) != 1 {
		return 0
	}
	upper := rootfs[0].Source
	for _, o := range rootfs[0].Options {
		if v, ok := strings.CutPrefix(o, "upperdir="); ok {
			upper = v
		}
	}
	return faultfs.TreeSize(upper) // which ignores files that are removed meanwhile
}
