package rootfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"
)

// The functions in this file prepare the shipped files of a Compose project, and the volumes that replace its folders.

// sourceDir is the place of the shipped files in a view.
const sourceDir = "/source"

// Stamp sets the times of the files in a directory of a read-only snapshot to the present, in each layer that has no time
// yet.
func Stamp(point string, snapshot []mount.Mount, dir string) error {
	for _, layer := range LayerDirs(snapshot) {
		if err := stampLayer(point, layer, dir); err != nil {
			return err
		}
	}
	return nil
}

func stampLayer(point, layer, dir string) error {
	if info, err := os.Lstat(filepath.Join(layer, dir)); err != nil || info.ModTime().Unix() != 0 {
		return err
	}
	now := unix.NsecToTimespec(time.Now().UnixNano())
	return viewOf(point, Bind{Source: layer, Subpath: dir, Target: sourceDir}).Enter(func() error {
		return walkTopLast(sourceDir, func(path string, _ fs.FileInfo) error {
			return unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{now, now}, unix.AT_SYMLINK_NOFOLLOW)
		})
	})
}

// Shareable reports whether a read-only mount needs no copy of the files: the user can read them all, and they include
// the mount points, which are relative paths.
func Shareable(point string, files Bind, user Owner, mountPoints []string) (shareable bool, err error) {
	if user.UID == 0 && len(mountPoints) == 0 {
		return true, nil
	}
	files.Target, shareable = sourceDir, true
	err = viewOf(point, files).Enter(func() error {
		for _, p := range mountPoints {
			shareable = shareable && exists(filepath.Join(sourceDir, p))
		}
		if !shareable || user.UID == 0 {
			return nil
		}
		return walkTopLast(sourceDir, func(_ string, info fs.FileInfo) error {
			forAll := (info.Mode() & 0o500 >> 6) * 0o111 // the owner's rights to read and execute
			shareable = shareable && info.Mode()&forAll == forAll
			return nil
		})
	})
	return shareable, err
}

// CopyFor copies an image to an empty layer. A user other than root becomes the owner of the copy.
func CopyFor(point string, layer, image []mount.Mount, user Owner) error {
	from, to := Bind{Layers: image, Target: sourceDir, ReadOnly: true}, Bind{Layers: layer, Target: volumeDir}
	return viewOf(point, from, to).Enter(func() error {
		if err := continuity.CopyDir(volumeDir, sourceDir); err != nil {
			return err
		}
		return user.takeAll()
	})
}

// FillFor is Fill for a user. If that is not root, it becomes the owner of what is copied.
func FillFor(point string, volume Bind, image []mount.Mount, dir string, user Owner) error {
	if needed, err := volume.needsFill(); err != nil || !needed {
		return err
	} else if err := Fill(point, volume, image, dir); err != nil || user.UID == 0 {
		return err
	}
	volume.Target = volumeDir
	return viewOf(point, volume).Enter(user.takeAll)
}

// takeAll makes o the owner of all files in the volume of a view, unless o is root.
func (o Owner) takeAll() error {
	if o.UID == 0 {
		return nil
	}
	return walkTopLast(volumeDir, func(path string, _ fs.FileInfo) error { return os.Lchown(path, o.UID, o.GID) })
}

// MakeLike gives a volume, or its subpath, an owner and a mode if it is an empty directory that is still as it was created:
// owned by root, with mode 0755. point is View.Point.
func MakeLike(point string, volume Bind, owner Owner, mode uint32) error {
	volume.Target = volumeDir
	return viewOf(point, volume).Enter(func() error {
		if info, err := os.Lstat(volumeDir); err != nil || uidOf(info) != 0 || info.Mode() != fs.ModeDir|0o755 || !isUnfilled() {
			return err
		}
		return errors.Join(os.Lchown(volumeDir, owner.UID, owner.GID), unix.Chmod(volumeDir, mode&0o3777)) // without setuid
	})
}

// MakeMountPoint creates a missing file or directory below dir, on which source can be mounted. An empty source stands for
// a directory.
func MakeMountPoint(dir, name, source string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if _, err := root.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return nil // it exists, or is behind a link out of dir, which runc resolves in the container
	}
	if info, err := os.Stat(source); err != nil || info.IsDir() {
		return root.MkdirAll(name, 0o755)
	}
	if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return root.WriteFile(name, nil, 0o644)
}

// MakeSubpath creates the subpath of a volume as a directory, unless it exists.
func MakeSubpath(point string, volume Bind) error {
	if fd, err := volume.openSubpath(); err == nil {
		return unix.Close(fd)
	}
	return viewOf(point, Bind{Source: volume.Source, Target: volumeDir}).Enter(func() error {
		return os.MkdirAll(filepath.Join(volumeDir, volume.Subpath), 0o755)
	})
}

// MakeWritable gives a volume, or its subpath, to a user if it belongs to root or is empty. With recursive, the user also
// gets root's files in it.
func MakeWritable(point string, volume Bind, user Owner, recursive bool) error {
	volume.Target = volumeDir
	return viewOf(point, volume).Enter(func() error {
		info, err := os.Lstat(volumeDir)
		switch {
		case err != nil || uidOf(info) == user.UID:
			return err
		case uidOf(info) == 0 && recursive:
			return walkTopLast(volumeDir, user.takeFromRoot)
		case uidOf(info) != 0 && info.IsDir() && isUnfilled(): // the former owner may still need to write
			return errors.Join(os.Chmod(volumeDir, 0o777), os.Lchown(volumeDir, user.UID, user.GID))
		}
		return user.takeFromRoot(volumeDir, info)
	})
}

// takeFromRoot makes o the owner of a file that belongs to root.
func (o Owner) takeFromRoot(path string, info fs.FileInfo) error {
	if uidOf(info) != 0 {
		return nil
	}
	return os.Lchown(path, o.UID, o.GID)
}

func uidOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// walkTopLast visits all below top, and then top, which therefore shows whether an interrupted walk must be repeated.
func walkTopLast(top string, visit func(string, fs.FileInfo) error) error {
	info, err := os.Lstat(top)
	if err != nil {
		return err
	}
	err = filepath.Walk(top, func(path string, info fs.FileInfo, err error) error {
		if err == nil && path != top {
			err = visit(path, info)
		}
		return ignoreGone(err)
	})
	if err != nil {
		return err
	}
	return visit(top, info)
}
