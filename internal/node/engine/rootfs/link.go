package rootfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// layerDir is the place of a container's layer in a view. The container does not run, so nothing else changes that.
const layerDir = "/layer"

// journals are the endings of the files that SQLite needs beside a database. It rebuilds the one with -shm.
var journals = []string{"-wal", "-journal"}

// Link is a symbolic link from the layer of a container that has not been started into one of its volumes.
type Link struct {
	Point        string // as in View
	Layer        []mount.Mount
	Path, Target string // as the container sees them
	User         Owner
}

// PrepareTarget lets the user write to the directory of the target, which has a name in a volume. If the target is missing,
// it becomes a copy of the image's file.
func (l Link) PrepareTarget(volume Bind, name string) error {
	volume.Target = volumeDir

	return viewOf(l.Point, Bind{Layers: l.Layer, Target: layerDir, ReadOnly: true}, volume).Enter(func() error {
		source, err := inLayer(l.Path)
		if err != nil {
			return err
		}

		target := filepath.Join(volumeDir, name)
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		if err := seedFile(target, source); err != nil {
			return err
		}

		return l.User.takeDatabase(target)
	})
}

// Create replaces the image's file with the link.
func (l Link) Create() error {
	return viewOf(l.Point, Bind{Layers: l.Layer, Target: layerDir}).Enter(func() error {
		file, err := inLayer(l.Path)
		if err != nil {
			return err
		}
		if isDir(file) {
			return errs.Invalidf("the image has a directory there: mount a volume on it")
		}

		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := ignoreGone(os.Remove(file)); err != nil {
			return err
		}
		if err := os.Symlink(l.Target, file); err != nil {
			return err
		}

		return os.Lchown(file, l.User.UID, l.User.GID) // in a sticky directory, only its owner may follow it
	})
}

// CopyOut copies a directory of a layer, or a SQLite file with its journals, to the top of an empty volume. It also finishes an
// interrupted copy.
func CopyOut(point string, volume Bind, layer []mount.Mount, file string) error {
	volume.Target = volumeDir

	return viewOf(point, Bind{Layers: layer, Target: layerDir, ReadOnly: true}, volume).Enter(func() error {
		source, err := inLayer(file)
		if err != nil {
			return err
		}

		info, err := os.Lstat(source)
		switch {
		case err != nil:
			return err
		case info.IsDir():
			return fill(source)
		case !info.Mode().IsRegular():
			return errs.Invalidf("%s is no file and no directory", file)
		}

		return seedFile(filepath.Join(volumeDir, filepath.Base(file)), source)
	})
}

// inLayer returns where the view has a file of the container. It follows the links in all but the last element.
func inLayer(file string) (string, error) {
	dir, err := continuity.RootPath(layerDir, filepath.Dir(file))
	return filepath.Join(dir, filepath.Base(file)), err
}

// seedFile copies a regular file with its journals, unless the target exists. A new directory also gets the owner and mode of
// the file's, since a program that starts as root may go on as another user.
func seedFile(target, source string) error {
	if exists(target) {
		return nil
	}

	dir := filepath.Dir(target)
	if isNewDir(dir) && isDir(filepath.Dir(source)) {
		if err := copyOwner(dir, filepath.Dir(source)); err != nil {
			return err
		}
	}
	if !isRegular(source) {
		return nil
	}

	// The database comes last, so that it never lacks its journals.
	for _, ending := range journals {
		if isRegular(source + ending) {
			if err := copyFile(target+ending, source+ending, 0); err != nil {
				return err
			}
		}
	}

	return ignoreExisting(copyFile(target, source, unix.RENAME_NOREPLACE)) // a running container may have created it
}

func ignoreExisting(err error) error {
	if errors.Is(err, fs.ErrExist) {
		return nil
	}

	return err
}

// isNewDir reports whether a directory is empty and belongs to root.
func isNewDir(name string) bool {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()

	info, err := dir.Stat()
	names, _ := dir.Readdirnames(1) // an empty directory yields io.EOF

	return err == nil && uidOf(info) == 0 && len(names) == 0
}

func isRegular(file string) bool {
	info, err := os.Lstat(file)
	return err == nil && info.Mode().IsRegular()
}

// copyOwner gives a file the owner and the permissions of another, and lets that owner write to it.
func copyOwner(to, from string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}

	st := info.Sys().(*syscall.Stat_t)
	return errors.Join(os.Lchown(to, int(st.Uid), int(st.Gid)), os.Chmod(to, info.Mode().Perm()|0o200))
}

// copyFile copies a regular file with its owner. The copy appears only when it is on disk. flags are those of renameat2.
func copyFile(to, from string, flags uint) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()

	partial := filepath.Join(filepath.Dir(to), stagingName+"-file")
	_ = os.Remove(partial) // of an interrupted copy
	defer os.Remove(partial)

	file, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, source)
	if err := errors.Join(err, copyOwner(partial, from), file.Sync(), file.Close()); err != nil {
		return err
	}

	err = unix.Renameat2(unix.AT_FDCWD, partial, unix.AT_FDCWD, to, flags)
	if errors.Is(err, unix.EINVAL) { // NFS has no flags
		err = os.Link(partial, to)
	}
	if err != nil {
		return &os.PathError{Op: "rename", Path: to, Err: err}
	}

	return syncWith(unix.Fsync, filepath.Dir(to))
}

// takeDatabase makes o the owner of those of a database, its journals and its directory that belong to root.
func (o Owner) takeDatabase(file string) error {
	if o.UID == 0 {
		return nil
	}

	for _, name := range []string{filepath.Dir(file), file, file + journals[0], file + journals[1], file + "-shm"} {
		info, err := os.Lstat(name)
		if err == nil {
			err = o.takeFromRoot(name, info)
		}
		if err := ignoreGone(err); err != nil {
			return err
		}
	}

	return nil
}
