package rootfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"github.com/containerd/continuity/sysx"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/ident"
)

// A volume is filled in three steps: the image's files are copied into a directory below stagingDir, that
// directory is renamed to completeDir, and its entries are moved to the top of the volume. The volume itself thus
// says how far an interrupted fill has come, also to other hosts that mount it.
const (
	volumeDir   = "/volume" // in the view
	stagingName = ".skep-fill"
	stagingDir  = volumeDir + "/" + stagingName
	completeDir = stagingDir + "/complete"
	copyPrefix  = "copy-" // of the directories in stagingDir with a copy that is not complete
)

// Fill copies an image's directory to a volume, or a subpath of one, if that is empty. It also finishes or repeats
// an interrupted fill, and never replaces what a container has written. An image without the directory is no error.
func Fill(point string, volume Bind, image []mount.Mount, dir string) error {
	if needed, err := volume.needsFill(); err != nil || !needed {
		return err
	}
	const imageDir = "/image"
	volume.Target = volumeDir
	return viewOf(point, Bind{Layers: image, Target: imageDir, ReadOnly: true}, volume).Enter(func() error {
		if !isDir(stagingDir) && exists(stagingDir) {
			return nil // a container has created a file of that name
		}
		seed, err := continuity.RootPath(imageDir, dir)
		if err != nil {
			return ignoreGone(err)
		}
		return fill(seed)
	})
}

// fill is Fill inside of the view. seed is the image's directory.
func fill(seed string) error {
	var stageErr error
	if isUnfilled() {
		seeds, err := os.ReadDir(seed)
		if err != nil {
			return ignoreGone(err)
		}
		if err := copyAttributes(volumeDir, seed); err != nil || len(seeds) == 0 {
			return err
		}
		stageErr = stage(seed)
	}
	if err := publish(); err != nil {
		return errors.Join(stageErr, err)
	}
	discardCopies()
	overtaken := errors.Is(stageErr, fs.ErrNotExist) || errors.Is(stageErr, fs.ErrExist) || errors.Is(stageErr, unix.ESTALE)
	if overtaken && !isUnfilled() {
		return publish() // another host was faster, and has discarded this copy
	}
	return stageErr
}

// isUnfilled reports whether the volume has nothing but incomplete copies.
func isUnfilled() bool {
	if exists(completeDir) {
		return false
	}
	dir, err := os.Open(volumeDir)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(2) // the error is ignored, since an empty directory yields io.EOF
	return len(names) == 0 || len(names) == 1 && names[0] == stagingName
}

// stage copies seed to completeDir, which appears only when all files are on disk.
func stage(seed string) error {
	if err := os.MkdirAll(stagingDir, 0o700); err != nil {
		return err
	}
	dir := newCopyDir()
	if err := continuity.CopyDir(dir, seed); err != nil {
		return err
	}
	if err := syncWith(unix.Syncfs, dir); err != nil {
		return err
	}
	return os.Rename(dir, completeDir)
}

func newCopyDir() string { return filepath.Join(stagingDir, copyPrefix+ident.New()) }

// publish moves the entries of completeDir, if it exists, to the top of the volume. Another host may do the same
// meanwhile.
func publish() error {
	if !isDir(completeDir) {
		return nil
	}
	entries, err := os.ReadDir(completeDir)
	if err != nil {
		return ignoreGone(err)
	}
	for _, e := range entries {
		to := filepath.Join(volumeDir, e.Name())
		if exists(to) {
			continue
		}
		if err := os.Rename(filepath.Join(completeDir, e.Name()), to); err != nil && !exists(to) {
			return err
		}
	}
	if err := syncWith(unix.Fsync, volumeDir); err != nil {
		return err
	}
	// Under the name of an incomplete copy, the rest is removed by discardCopies.
	return ignoreGone(os.Rename(completeDir, newCopyDir()))
}

// discardCopies removes stagingDir with the incomplete copies. What it cannot remove is left to the next fill.
func discardCopies() {
	entries, _ := os.ReadDir(stagingDir)
	for _, e := range entries {
		// A host that still writes the copy must fail, instead of completing it with holes.
		if gone := newCopyDir(); strings.HasPrefix(e.Name(), copyPrefix) && os.Rename(filepath.Join(stagingDir, e.Name()), gone) == nil {
			_ = os.RemoveAll(gone)
		}
	}
	_ = unix.Rmdir(stagingDir)
}

// copyAttributes gives a directory the owner, the mode and the extended attributes of another.
func copyAttributes(to, from string) error {
	var want, have unix.Stat_t
	if err := errors.Join(unix.Stat(from, &want), unix.Stat(to, &have)); err != nil {
		return err
	}
	if want.Uid != have.Uid || want.Gid != have.Gid { // a file server may refuse even a change to the same owner
		if err := os.Chown(to, int(want.Uid), int(want.Gid)); err != nil {
			return err
		}
	}
	if err := unix.Chmod(to, want.Mode&0o7777); err != nil {
		return &os.PathError{Op: "chmod", Path: to, Err: err}
	}
	names, err := sysx.LListxattr(from)
	if errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	for _, name := range names {
		value, err := sysx.LGetxattr(from, name)
		if err == nil {
			err = sysx.LSetxattr(to, name, value, 0)
		}
		if err != nil {
			return &os.PathError{Op: "set attribute " + name + " of", Path: to, Err: err}
		}
	}
	return err
}

// syncWith calls fsync or syncfs for a directory. A file system without the call is no error.
func syncWith(sync func(fd int) error, dir string) error {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := sync(int(f.Fd())); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return &os.PathError{Op: "sync", Path: dir, Err: err}
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// isDir reports whether path is a directory, and not a link to one.
func isDir(path string) bool {
	fi, err := os.Lstat(path)
	return err == nil && fi.IsDir()
}

// needsFill reports whether a bind's source is an empty directory, or has the files of an unfinished fill. It needs
// no view, which saves time for volumes that were filled before.
func (b Bind) needsFill() (bool, error) {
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
	return unix.Fstatat(fd, stagingName, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW) == nil, err
}
