package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// mountFileSystems gives the machine its own /proc, /sys, /run and /etc. It shares all other files with
// the host. As on a host with systemd, mounts are shared (mount_namespaces(7)), but only with the
// machine's own mount namespaces.
func (f *Fleet) mountFileSystems(m *Machine) error {
	if err := mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
		return err
	}
	if err := mount("proc", "/proc", "proc", virtualFlags, ""); err != nil {
		return err
	}
	if err := mountSys(m); err != nil {
		return err
	}
	if err := f.mountRun(); err != nil {
		return err
	}
	if err := f.mountEtc(m); err != nil {
		return err
	}
	return mount("", "/", "", unix.MS_SHARED|unix.MS_REC, "")
}

// virtualFlags has the mount options of /proc, /sys and similar file systems.
const virtualFlags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// mountSys mounts a sysfs for this network namespace, with the host's cgroups or, if the machine is so
// configured, cgroup v2. The latter only has the controllers that the host does not use with v1.
func mountSys(m *Machine) error {
	if m.Unified {
		if err := mount("sysfs", "/sys", "sysfs", virtualFlags, ""); err != nil {
			return err
		}
		return mount("cgroup2", "/sys/fs/cgroup", "cgroup2", virtualFlags, "")
	}
	// The new sysfs hides the host's cgroup mounts, so they are bound elsewhere first and then bound back.
	stash := filepath.Join(m.dir, "cgroup")
	if err := os.MkdirAll(stash, 0o755); err != nil {
		return err
	}
	if err := mount("/sys/fs/cgroup", stash, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	if err := mount("sysfs", "/sys", "sysfs", virtualFlags, ""); err != nil {
		return err
	}
	if err := mount(stash, "/sys/fs/cgroup", "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	return unix.Unmount(stash, unix.MNT_DETACH)
}

func mount(source, target, fstype string, flags uintptr, data string) error {
	if err := unix.Mount(source, target, fstype, flags, data); err != nil {
		return fmt.Errorf("mount %s: %w", target, err)
	}
	return nil
}

// runDirs are the directories that programs expect in /run on a host with systemd.
// /run/systemd/system is missing, because sd_booted(3) uses it to detect systemd. There are no
// sockets of D-Bus and journald either.
var runDirs = []struct {
	path string
	mode os.FileMode
}{
	{"/run/dbus", 0o755}, {"/run/log", 0o755}, {"/run/mount", 0o755}, {"/run/udev", 0o755}, {"/run/user", 0o755}, {"/run/user/0", 0o700},
	{"/run/systemd/machines", 0o755}, {"/run/systemd/resolve", 0o755}, {"/run/systemd/seats", 0o755},
	{"/run/systemd/sessions", 0o755}, {"/run/systemd/users", 0o755},
}

// mountRun mounts the machine's /run. Its mount options are those of Debian and Ubuntu, which are the
// strictest of the common distributions.
func (f *Fleet) mountRun() error {
	resolvers, path, err := resolversInRun()
	if err != nil {
		return err
	}
	if err := mount("tmpfs", "/run", "tmpfs", virtualFlags, "mode=755"); err != nil {
		return err
	}
	for _, d := range runDirs {
		if err := errors.Join(os.MkdirAll(d.path, 0o755), os.Chmod(d.path, d.mode)); err != nil {
			return err
		}
	}
	if err := os.Mkdir("/run/lock", 0o755); err != nil {
		return err
	}
	if err := mount("tmpfs", "/run/lock", "tmpfs", virtualFlags, "mode=1777,size=5m"); err != nil {
		return err
	}
	if path == "" {
		return nil
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, resolvers, 0o644))
}

// resolversInRun returns the host's DNS configuration and the target of /etc/resolv.conf, if the
// target is in /run, which the machine does not share. If the host uses the stub resolver of
// systemd-resolved, which listens on the host's loopback interface, it returns the upstream servers
// instead.
func resolversInRun() (conf []byte, path string, err error) {
	path, err = os.Readlink("/etc/resolv.conf")
	if err != nil {
		return nil, "", nil // a regular file, or it does not exist
	}
	if !filepath.IsAbs(path) {
		path = filepath.Join("/etc", path)
	}
	if path, _ = strings.CutPrefix(path, "/var"); !strings.HasPrefix(path, "/run/") {
		return nil, "", nil
	}
	conf, err = os.ReadFile("/run/systemd/resolve/resolv.conf")
	if errors.Is(err, os.ErrNotExist) {
		conf, err = os.ReadFile(path)
	}
	if errors.Is(err, os.ErrNotExist) {
		return nil, "", nil // the link is also broken on the host
	}
	return conf, path, err
}

// mountEtc mounts an overlay on the host's /etc, so that the machine can have its own changes.
func (f *Fleet) mountEtc(m *Machine) error {
	upper, work := filepath.Join(m.dir, "etc"), filepath.Join(m.dir, "etc.work")
	for _, d := range []string{upper, work} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return err
		}
	}
	if err := mount("overlay", "/etc", "overlay", 0, "lowerdir=/etc,upperdir="+upper+",workdir="+work); err != nil {
		return err
	}
	hosts := fmt.Sprintf("127.0.0.1 localhost\n::1 localhost\n%s %s\n", m.Addr, m.Name)
	if err := os.WriteFile("/etc/hosts", []byte(hosts), 0o644); err != nil {
		return err
	}
	return os.WriteFile("/etc/hostname", []byte(m.Name+"\n"), 0o644)
}
