package rootfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/cyphar/filepath-securejoin/pathrs-lite"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
)

// pinDir is the directory in a bundle where images and subpaths of volumes are mounted until runc has
// mounted them into the container.
const pinDir = "subpaths"

// PinSubpath mounts a subpath of a volume in the bundle, as pin n, and returns the pin's path. runc must
// not resolve the subpath itself: another container could replace a part of it by a link to the host
// after it was checked.
func PinSubpath(bundle string, b Bind, n int) (string, error) {
	pin := filepath.Join(bundle, pinDir, strconv.Itoa(n))
	if err := Pin(b, pin); err != nil {
		return "", err
	}
	return pin, nil
}

// Pin creates the path pin and mounts the subpath of b there. Links in the subpath cannot lead out of b's source.
func Pin(b Bind, pin string) error {
	volume, subpath := b.Source, b.Subpath
	fd, err := b.openSubpath()
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	if err := createMountpoint(fd, pin); err != nil {
		return err
	}
	err = unix.Mount(fmt.Sprintf("/proc/self/fd/%d", fd), pin, "", unix.MS_BIND, "")
	if errors.Is(err, unix.ENOENT) { // it has just been removed
		return errNoSubpath(volume, subpath, unix.ENOENT)
	}
	if err != nil {
		return fmt.Errorf("subpath %s: %w", subpath, &os.PathError{Op: "mount", Path: pin, Err: err})
	}
	return nil
}

// Unpin unmounts and removes a pin, if it exists.
func Unpin(pin string) error {
	switch err := unix.Unmount(pin, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); {
	case errors.Is(err, unix.ENOENT):
		return nil
	case err != nil && !errors.Is(err, unix.EINVAL): // EINVAL: not mounted, as a killed daemon may leave it
		return &os.PathError{Op: "unmount", Path: pin, Err: err}
	}
	return os.Remove(pin)
}

// PinImage mounts an image, or a subpath of it, in the bundle as pin n, and returns the pin's path.
func PinImage(bundle string, layers []mount.Mount, subpath string, n int) (string, error) {
	pin := filepath.Join(bundle, pinDir, strconv.Itoa(n))
	if subpath != "" {
		pin += ".whole"
	}
	if err := os.MkdirAll(pin, 0o700); err != nil {
		return "", err
	}
	if err := mount.All(layers, pin); err != nil {
		return "", err
	}
	if subpath == "" {
		return pin, nil
	}
	return PinSubpath(bundle, Bind{Source: pin, Subpath: subpath}, n)
}

// PinReadOnly mounts a directory or file read-only in the bundle, for mount n, and returns the pin's path. runc sets the flags
// of a mount by its path, where another container can have put a different mount by then.
func PinReadOnly(bundle, source string, n int) (string, error) {
	fd, err := unix.Open(source, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", &os.PathError{Op: "open", Path: source, Err: err}
	}
	defer func() { _ = unix.Close(fd) }()
	pin := filepath.Join(bundle, pinDir, strconv.Itoa(n)+".ro")
	if err := createMountpoint(fd, pin); err != nil {
		return "", err
	}
	if err = unix.Mount(source, pin, "", unix.MS_BIND|unix.MS_REC, ""); err == nil {
		err = unix.Mount("", pin, "", unix.MS_PRIVATE|unix.MS_REC, "") // or removing the pin would unmount what is below source
	}
	if err == nil {
		err = unix.MountSetattr(unix.AT_FDCWD, pin, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	}
	if errors.Is(err, unix.ENOSYS) { // before Linux 5.12
		err = unix.Mount("", pin, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, "")
	}
	if err != nil {
		return "", &os.PathError{Op: "mount", Path: pin, Err: err}
	}
	return pin, nil
}

// createMountpoint creates an empty file or directory at pin, of the same type as fd.
func createMountpoint(fd int, pin string) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return fmt.Errorf("%s: %w", pin, err)
	}
	if err := os.MkdirAll(filepath.Dir(pin), 0o700); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return os.Mkdir(pin, 0o700)
	}
	f, err := os.OpenFile(pin, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return f.Close()
}

// openSubpath opens the subpath of a bind with O_PATH.
func (b Bind) openSubpath() (int, error) {
	if !b.Downward {
		return openBelow(b.Source, b.Subpath)
	}
	// Each element is opened below the previous one, so that no link leads out of its own directory.
	fd, dir := -1, b.Source
	for name := range strings.SplitSeq(filepath.Clean(b.Subpath), "/") {
		next, err := openBelow(dir, name)
		if fd >= 0 {
			_ = unix.Close(fd)
		}
		if errdefs.IsInvalidArgument(err) {
			return -1, errs.Invalidf("subpath %s: %s is a link out of its directory, which is followed only in a volume of the "+
				"container's own stack: name the link's target instead", b.Subpath, name)
		}
		if err != nil {
			return -1, errNoSubpath(b.Source, b.Subpath, unix.ENOENT)
		}
		fd, dir = next, fmt.Sprintf("/proc/self/fd/%d", next)
	}
	return fd, nil
}

// openTries is how often a subpath is resolved again if its directories are renamed meanwhile.
const openTries = 100

// openBelow opens a subpath of a volume with O_PATH. It follows links that stay in the volume.
func openBelow(volume, subpath string) (int, error) {
	root, err := unix.Open(volume, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, errs.NotFoundf("cannot access path %s: %s", volume, err)
	}
	defer func() { _ = unix.Close(root) }()
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	for range openTries {
		var fd int
		fd, err = unix.Openat2(root, filepath.Clean(subpath), &how)
		if !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
			if err == nil {
				return fd, nil
			}
			break
		}
	}
	switch {
	case errors.Is(err, unix.EXDEV):
		return -1, errEscapes(volume, subpath)
	case errors.Is(err, unix.ENOSYS):
		return openStepwise(volume, subpath)
	}
	return -1, errNoSubpath(volume, subpath, err)
}

// openStepwise is openBelow for kernels before Linux 5.6, which have no openat2. An absolute link is
// resolved in the volume.
func openStepwise(volume, subpath string) (int, error) {
	if !filepath.IsLocal(subpath) {
		return -1, errEscapes(volume, subpath)
	}
	f, err := pathrs.OpenInRoot(volume, subpath)
	if err != nil {
		return -1, errNoSubpath(volume, subpath, err)
	}
	defer f.Close()
	return unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
}

func errEscapes(volume, subpath string) error {
	return errs.Invalidf("path concatenation escapes the base directory, base: %s, subpath: %s", volume, subpath)
}

// errNoSubpath returns Docker's error for a subpath that does not exist.
func errNoSubpath(volume, subpath string, err error) error {
	p := filepath.Join(volume, subpath)
	return errs.NotFoundf("cannot access path %s: %s", p, &os.PathError{Op: "lstat", Path: p, Err: err})
}

// UnpinSubpaths unmounts and removes a bundle's pins, if there are any.
func UnpinSubpaths(bundle string) error {
	dir := filepath.Join(bundle, pinDir)
	pins, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, entry := range pins {
		errs = append(errs, Unpin(filepath.Join(dir, entry.Name())))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return os.Remove(dir)
}
