package rootfs

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// View is a container's file system as the container sees it, with its volumes and binds, and without
// any file of the host. The daemon uses paths in a directory that a container can change only inside of
// a View: no link leads out of it, and no device in it can be opened.
type View struct {
	// Point is an empty directory of the host. The mounts on it are private to the view's thread, so
	// that they vanish with the daemon even if that is killed.
	Point    string
	Root     []mount.Mount
	ReadOnly bool
	Binds    []Bind // a mount comes after the one it lies below
	// Users are set if Root shows the files with the ids of a user namespace.
	Users *Users

	deny func(proc *os.File) error // denyDevices, if nil
}

// Bind is a directory or file of the host, or an image, that a container has at Target.
type Bind struct {
	Source, Subpath, Target string
	Layers                  []mount.Mount // in place of Source
	ReadOnly                bool          // with all that is mounted below it
	NonRecursive            bool          // without what is mounted below it, as a Subpath always is
	NoLinks                 bool          // Source is refused if its path contains a symbolic link
	Downward                bool          // a link in Subpath must stay below its own directory, or it could expose all of Source
	Mapped                  bool          // its ids are mapped as Root's
}

// Enter calls do on a thread whose root directory is the view: paths and links are resolved as in the
// container. Other goroutines that do starts are outside of the view.
func (v View) Enter(do func() error) error {
	return onIsolatedThread(func() error {
		proc, err := os.Open("/proc")
		if err != nil {
			return err
		}
		defer proc.Close()
		trees, err := v.clone()
		defer closeAll(trees)
		if err != nil {
			return err
		}
		if err := mountRoot(v.Root, v.Point); err != nil {
			return fmt.Errorf("file system: %w", err)
		}
		if err := pivot(v.Point); err != nil {
			return fmt.Errorf("file system: %w", err)
		}
		if v.Users != nil {
			if err := setFSIDs(v.Users.RootPair()); err != nil {
				return err
			}
		}
		for i, b := range v.Binds {
			if err := b.attach(trees[i]); err != nil {
				return fmt.Errorf("mount %s: %w", b.Target, err)
			}
		}
		if v.ReadOnly {
			if err := unix.Mount("", "/", "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""); err != nil {
				return fmt.Errorf("file system: %w", err)
			}
		}
		deny := v.deny
		if deny == nil {
			deny = denyDevices
		}
		if err := deny(proc); err != nil {
			return fmt.Errorf("file system: %w", err)
		}
		return do()
	})
}

// viewOf returns a view that has only the given binds.
func viewOf(point string, binds ...Bind) View {
	return View{
		Point: point, Binds: binds, ReadOnly: true,
		Root: []mount.Mount{{Type: "tmpfs", Source: "tmpfs", Options: []string{"mode=0700", "size=64k"}}},
	}
}

// onIsolatedThread calls do on a thread with its own mount namespace, root and working directory. The thread then ends.
func onIsolatedThread(do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// The main thread cannot end, and /proc shows its root as the process's. While it
			// waits here, the next goroutine gets another thread.
			done <- onIsolatedThread(do)
			runtime.UnlockOSThread()
			return
		}
		err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS)
		if err == nil { // what the host unmounts has to be unmounted here too
			err = unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, "")
		}
		if err != nil {
			done <- fmt.Errorf("mounts of its own: %w", err)
			return
		}
		unix.Umask(0)
		done <- do()
	}()
	return <-done
}

// mountRoot is mount.All for the calling thread. mount.All itself uses another thread for a long list of
// layers.
func mountRoot(root []mount.Mount, point string) error {
	for _, m := range root {
		if m.Type != "overlay" {
			if err := m.Mount(point); err != nil {
				return err
			}
			continue
		}
		// The kernel limits options to a page: relative paths keep them short.
		base := layersDir(m.Options)
		if err := os.Chdir(base); err != nil {
			return err
		}
		opts := strings.ReplaceAll(strings.Join(m.Options, ","), base+"/", "")
		if err := unix.Mount("overlay", point, "overlay", 0, opts); err != nil {
			return &os.PathError{Op: "mount overlay", Path: point, Err: err}
		}
	}
	return nil
}

// layersDir returns the directory that has a snapshotter's layers.
func layersDir(opts []string) string {
	for _, o := range opts {
		if lower, ok := strings.CutPrefix(o, "lowerdir="); ok {
			first, _, _ := strings.Cut(lower, ":")
			return path.Dir(path.Dir(first))
		}
	}
	return "/"
}

// pivot makes point the calling thread's root directory, and unmounts everything else for it.
func pivot(point string) error {
	if err := os.Chdir(point); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return os.NewSyscallError("pivot_root", err)
	}
	if err := unix.Unmount(".", unix.MNT_DETACH); err != nil {
		return os.NewSyscallError("umount", err)
	}
	return os.Chdir("/")
}

// clone opens a copy of each bind's mounts before the thread leaves the host's root directory.
// Descriptors do not change if a container changes the paths.
func (v View) clone() (trees []int, err error) {
	for _, b := range v.Binds {
		if b.Layers != nil { // mounted until the copy is open
			if err := mountRoot(b.Layers, v.Point); err != nil {
				return trees, err
			}
			b.Source = v.Point
		}
		tree, err := b.clone()
		if b.Layers != nil {
			err = errors.Join(err, os.NewSyscallError("umount", unix.Unmount(v.Point, unix.MNT_DETACH)))
		}
		if err != nil {
			return trees, err
		}
		trees = append(trees, tree)
		if v.Users != nil && b.Mapped {
			if err := v.Users.mapIDs(tree); err != nil {
				return trees, fmt.Errorf("mount %s: %w", b.Target, err)
			}
		}
	}
	return trees, nil
}

// clone returns a descriptor of a detached copy of the bind's mounts; see open_tree(2).
func (b Bind) clone() (tree int, err error) {
	at, name, flags := unix.AT_FDCWD, b.Source, uint(unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if b.Subpath != "" || b.NoLinks {
		if b.Subpath != "" {
			at, err = b.openSubpath()
		} else {
			at, err = openWithoutLinks(b.Source)
		}
		if err != nil {
			return -1, err
		}
		defer func() { _ = unix.Close(at) }()
		name, flags = "", flags|unix.AT_EMPTY_PATH
	}
	if b.Subpath == "" && !b.NonRecursive {
		flags |= unix.AT_RECURSIVE
	}
	tree, err = unix.OpenTree(at, name, flags)
	if errors.Is(err, unix.ENOSYS) {
		return -1, errs.NotImplementedf("files of a container with volumes need open_tree, which Linux has from 5.2 on")
	}
	if err != nil {
		return -1, &os.PathError{Op: "open_tree", Path: filepath.Join(b.Source, b.Subpath), Err: err}
	}
	return tree, nil
}

// openWithoutLinks opens a path with O_PATH, and fails if it has a symbolic link. On kernels before
// Linux 5.6 only the last element is checked.
func openWithoutLinks(path string) (fd int, err error) {
	const flags = unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err = unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if errors.Is(err, unix.ENOSYS) {
		fd, err = unix.Open(path, flags, 0)
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
}

// attach mounts the copy of a bind at its target. It creates a missing target, since the container may
// never have been started.
func (b Bind) attach(tree int) error {
	target, err := continuity.RootPath("/", b.Target)
	if err != nil {
		return err
	}
	if err := makeTarget(tree, target); err != nil {
		return err
	}
	setattrErr := error(nil)
	if b.ReadOnly { // by descriptor, since the container can change what is at the path
		setattrErr = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	}
	if setattrErr != nil && !errors.Is(setattrErr, unix.ENOSYS) {
		return os.NewSyscallError("mount_setattr", setattrErr)
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return os.NewSyscallError("move_mount", err)
	}
	if setattrErr == nil {
		return nil
	}
	// Before Linux 5.12, mounts below it stay writable, as they are for the container.
	return os.NewSyscallError("mount", unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""))
}

// makeTarget creates a missing mount point: a directory if tree is one, and otherwise an empty file.
func makeTarget(tree int, target string) error {
	if _, err := os.Lstat(target); err == nil || !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(tree, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return os.MkdirAll(target, 0o755)
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(target, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	return f.Close()
}
