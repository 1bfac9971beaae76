package transfer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxXattr  = 64 << 10 // the kernel's limit for a value, and for the list of names
	maxXattrs = 16 << 20 // for all values of a file
)

// The names of the extended attributes that hold ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// attrs is the metadata of a file.
type attrs struct {
	mode     uint16 // with the type
	uid, gid uint32
	mtime    unix.StatxTimestamp
	xattrs   []xattr
}

type xattr struct{ name, value string }

// stat returns the status of name in dir, or of dir itself if name is empty. It follows no link.
func stat(dir int, name string) (st unix.Statx_t, err error) {
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_EMPTY_PATH
	err = unix.Statx(dir, name, flags, unix.STATX_BASIC_STATS, &st)
	return st, os.NewSyscallError("statx", err)
}

func fileType(mode uint16) uint16 { return mode & unix.S_IFMT }

func open(dir int, name string, flags int) (int, error) {
	fd, err := unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0o600)
	return fd, os.NewSyscallError("open", err)
}

// readXattrs returns the extended attributes of name in dir, using buf of maxXattr bytes. It makes dir the working
// directory of the view's thread, since the calls that take a directory need Linux 6.13.
func readXattrs(dir int, name string, buf []byte) ([]xattr, error) {
	if err := unix.Fchdir(dir); err != nil {
		return nil, os.NewSyscallError("fchdir", err)
	}
	return collectXattrs(name, unix.Llistxattr, unix.Lgetxattr, buf)
}

// collectXattrs reads the extended attributes of a file, which is a name or a descriptor, with the system calls for that.
func collectXattrs[F string | int](file F, listKeys func(F, []byte) (int, error), get func(F, string, []byte) (int, error),
	buf []byte) (list []xattr, err error) {
	n, err := listKeys(file, nil) // with a buffer, the kernel allocates as much for every file
	if err == nil && n > 0 {
		n, err = listKeys(file, buf[:maxXattr])
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	} else if err != nil {
		return nil, os.NewSyscallError("listxattr", err)
	}
	total := 0
	for key := range strings.SplitSeq(string(buf[:n]), "\x00") {
		// XFS lists ACLs a second time in its own format, and Btrfs lists its storage settings.
		if key == "" || strings.HasPrefix(key, "trusted.SGI_ACL_") || strings.HasPrefix(key, "btrfs.") {
			continue
		}
		n, err := get(file, key, buf[:maxXattr])
		becameLink := errors.Is(err, unix.EOPNOTSUPP) && (key == accessACL || key == defaultACL) // since the keys were listed
		if errors.Is(err, unix.ENODATA) || becameLink {
			continue
		} else if err != nil {
			return nil, fmt.Errorf("extended attribute %q: %w", key, err)
		}
		if total += n; total > maxXattrs {
			return nil, fmt.Errorf("extended attributes are larger than %d MB", maxXattrs>>20)
		}
		list = append(list, xattr{key, string(buf[:n])})
	}
	return list, nil
}

// setAttrs gives name in dir attributes. It sets only those that differ, so that an unchanged file keeps its ctime.
func (d *destination) setAttrs(dir int, name string, a attrs) error {
	st, err := stat(dir, name)
	if err != nil {
		return err
	}
	if fileType(st.Mode) != fileType(a.mode) {
		return errors.New("the destination has a file of another type")
	}
	// The owner comes first: to change it clears the setuid bit and capabilities.
	chown := st.Uid != a.uid || st.Gid != a.gid
	if chown {
		if err := unix.Fchownat(dir, name, int(a.uid), int(a.gid), unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return os.NewSyscallError("chown", err)
		}
	}
	if !d.simulated {
		if err := a.applyXattrs(dir, name, d.buf); err != nil {
			return err
		}
	}
	if fileType(st.Mode) != unix.S_IFLNK && (chown || st.Mode != a.mode) {
		if err := unix.Fchmodat(dir, name, uint32(a.mode&0o7777), 0); err != nil {
			return os.NewSyscallError("chmod", err)
		}
	}
	if st.Mtime.Sec == a.mtime.Sec && st.Mtime.Nsec == a.mtime.Nsec {
		return nil
	}
	mtime, err := unix.TimeToTimespec(timeOf(a.mtime))
	if err == nil {
		err = unix.UtimesNanoAt(dir, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, mtime}, unix.AT_SYMLINK_NOFOLLOW)
	}
	return os.NewSyscallError("utimensat", err)
}

func timeOf(t unix.StatxTimestamp) time.Time { return time.Unix(t.Sec, int64(t.Nsec)) }

// applyXattrs sets the extended attributes and removes all others, such as ACLs that a new file inherited.
func (a attrs) applyXattrs(dir int, name string, buf []byte) error {
	present, err := readXattrs(dir, name, buf)
	if err != nil {
		return err
	}
	for _, x := range present {
		wanted := slices.ContainsFunc(a.xattrs, func(w xattr) bool { return w.name == x.name })
		if wanted || x.name == "security.selinux" { // SELinux lets no file be without a label
			continue
		}
		if err := unix.Lremovexattr(name, x.name); err != nil {
			return fmt.Errorf("remove extended attribute %q: %w", x.name, err)
		}
	}
	for _, x := range a.xattrs {
		if slices.Contains(present, x) {
			continue
		}
		if err := unix.Lsetxattr(name, x.name, []byte(x.value), 0); err != nil {
			return fmt.Errorf("set extended attribute %q: %w", x.name, err)
		}
	}
	return nil
}

// readNames returns the sorted names in a directory that was just opened, using buf.
func readNames(ctx context.Context, dir int, buf []byte) (names []string, err error) {
	for ctx.Err() == nil {
		n, err := unix.Getdents(dir, buf[:32<<10])
		if err != nil && !errors.Is(err, unix.ENOENT) { // a removed directory is empty
			return nil, os.NewSyscallError("getdents", err)
		}
		if n <= 0 {
			slices.Sort(names)
			return slices.Compact(names), nil // a name that is removed and created again can be listed twice
		}
		_, _, names = unix.ParseDirent(buf[:n], -1, names)
	}
	return nil, ctx.Err()
}
