package plugin

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	api "github.com/moby/moby/api/types/plugin"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

func (p *instance) dir() string    { return filepath.Join(p.store.cfg.Dir, p.id) }
func (p *instance) logDir() string { return filepath.Join(p.runDir(), "logs") }

// runDir returns the directory of the plugin's socket and log FIFOs. It depends on the name and not the id, so that the
// loggers of running containers also find a plugin that was installed again.
func (p *instance) runDir() string {
	return filepath.Join(p.store.cfg.RunDir, fmt.Sprintf("%.16x", sha256.Sum256([]byte(p.name))))
}

// A plugin can change what is in socketDir and mountDir.

func (p *instance) socketDir() string { return filepath.Join(p.runDir(), "socket") }
func (p *instance) mountDir() string  { return filepath.Join(p.dir(), "propagated-mount") }

// prepareDirs prepares the directories of a plugin that does not run for its start.
func (p *instance) prepareDirs(c *api.Config) error {
	if err := os.RemoveAll(p.socketDir()); err != nil { // an old socket would be in the plugin's way
		return err
	}
	for _, dir := range []string{p.socketDir(), p.logDir(), p.mountDir()} {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chown(dir, int(c.User.UID), int(c.User.GID))); err != nil {
			return err
		}
	}
	if c.PropagatedMount == "" {
		return nil
	}
	p.unmountUnused()
	return share(p.mountDir())
}

// share makes a directory a shared mount of its own. The mount belongs to the host, so it outlives the daemon.
func share(dir string) error {
	mounted, err := mountinfo.Mounted(dir)
	if err == nil && !mounted {
		if err = unix.Mount(dir, dir, "", unix.MS_BIND, ""); err == nil {
			err = unix.Mount("", dir, "", unix.MS_PRIVATE, "") // as a peer of its parent, it would get each mount twice
		}
	}
	if err == nil {
		err = unix.Mount("", dir, "", unix.MS_SHARED, "")
	}
	if err != nil {
		return fmt.Errorf("propagated mount %s: %w", dir, err)
	}
	return nil
}

// mounts returns the mounts in the plugin's directory, the innermost first.
func (p *instance) mounts() ([]*mountinfo.Info, error) {
	dir, err := filepath.EvalSymlinks(p.dir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	all, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	slices.SortStableFunc(all, func(a, b *mountinfo.Info) int { return len(b.Mountpoint) - len(a.Mountpoint) })
	return all, err
}

// unmountUnused unmounts the FUSE file systems that have ended with a plugin's process, and the propagated mount if
// nothing else is mounted in it. Other mounts stay for the plugin's next process, since containers may use them.
func (p *instance) unmountUnused() {
	all, _ := p.mounts() // what stays is unmounted when the plugin is removed
	for _, m := range all {
		if strings.HasPrefix(m.FSType, "fuse") && errors.Is(unix.Statfs(m.Mountpoint, new(unix.Statfs_t)), unix.ENOTCONN) {
			_ = unix.Unmount(m.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		}
	}
	_ = unix.Unmount(p.mountDir(), unix.UMOUNT_NOFOLLOW) // fails with EBUSY if something is still mounted in it
}

// removeDirs removes the directories of a plugin that does not run. It never deletes the files of a mounted volume.
func (p *instance) removeDirs() error {
	all, err := p.mounts()
	if err != nil {
		return err
	}
	for _, m := range all {
		_ = unix.Unmount(m.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // checked below
	}
	if all, err = p.mounts(); err != nil {
		return err
	}
	if len(all) > 0 {
		return fmt.Errorf("%s cannot be unmounted", all[0].Mountpoint)
	}
	return errors.Join(os.RemoveAll(p.runDir()), os.RemoveAll(p.dir()))
}
