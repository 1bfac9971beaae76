package rootfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// denyDevices makes all mounts that the calling thread can reach nodev, so that no device
// node in them can be opened. proc is the host's /proc, for kernels without mount_setattr.
func denyDevices(proc *os.File) error {
	err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NODEV})
	if errors.Is(err, unix.ENOSYS) { // Linux has it from 5.12 on
		return denyDevicesOneByOne(proc)
	}
	return os.NewSyscallError("mount_setattr", err)
}

// remountTries is how often the list of mounts is read again, in case a container changes their paths.
const remountTries = 100

// denyDevicesOneByOne remounts each mount of the calling thread, until none is left that
// allows devices.
func denyDevicesOneByOne(proc *os.File) error {
	// The view does not have the host's /proc, so it becomes the working directory: mounts are listed and remounted by
	// relative paths below thread-self.
	if err := unix.Fchdir(int(proc.Fd())); err != nil {
		return os.NewSyscallError("fchdir", err)
	}
	var left []*mountinfo.Info
	for range remountTries {
		list, err := os.Open("thread-self/mountinfo")
		if err != nil {
			return err
		}
		all, err := mountinfo.GetMountsFromReader(list, nil)
		if err := errors.Join(err, list.Close()); err != nil {
			return err
		}
		if left = devicesAllowed(all); len(left) == 0 {
			return os.Chdir("/")
		}
		for _, m := range left {
			// ENOENT and EINVAL mean that the mount is no longer at that path; the next round reads the list again.
			if err := remountNodev(m); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.EINVAL) {
				return fmt.Errorf("%s: %w", m.Mountpoint, err)
			}
		}
	}
	return fmt.Errorf("%s still allows devices", left[0].Mountpoint)
}

// devicesAllowed returns the mounts that can be reached and are not nodev.
func devicesAllowed(all []*mountinfo.Info) (list []*mountinfo.Info) {
	parents := map[int]int{}
	for _, m := range all {
		parents[m.ID] = m.Parent
	}
	isAncestor := func(a, m *mountinfo.Info) bool {
		for id := m.ID; id != a.ID; id = parents[id] {
			if _, known := parents[id]; !known || parents[id] == id {
				return false
			}
		}
		return true
	}
	for _, m := range all {
		hidden := false // by a mount at or above its path that is not its ancestor
		for _, o := range all {
			rel, err := filepath.Rel(o.Mountpoint, m.Mountpoint)
			hidden = hidden || err == nil && filepath.IsLocal(rel) && !isAncestor(o, m)
		}
		if !hidden && !strings.Contains(","+m.Options+",", ",nodev,") {
			list = append(list, m)
		}
	}
	return list
}

// remountNodev remounts what is at a mount's path. The working directory is /proc.
func remountNodev(m *mountinfo.Info) error {
	fd, err := unix.Open(m.Mountpoint, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	flags := uintptr(unix.MS_REMOUNT | unix.MS_BIND | unix.MS_NODEV)
	for _, o := range strings.Split(m.Options, ",") {
		flags |= map[string]uintptr{"ro": unix.MS_RDONLY, "nosuid": unix.MS_NOSUID, "noexec": unix.MS_NOEXEC}[o]
	}
	return unix.Mount("", fmt.Sprintf("thread-self/fd/%d", fd), "", flags, "")
}
