package rootfs

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Beside calls do on a thread that has the host's files, and in dir only the given directories, by name. They are
// read-only, no device in them can be opened, and from Linux 5.10 on no link in them is followed. Programs that do starts
// inherit these mounts, which vanish with them.
func Beside(dir string, sources map[string]string, do func() error) error {
	return onIsolatedThread(func() error {
		unix.Umask(0o022)
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=0700,size=64k"); err != nil {
			return fmt.Errorf("mount %s: %w", dir, err)
		}
		for name, source := range sources {
			const harmless = unix.MS_RDONLY | unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC | unix.MS_NOSYMFOLLOW
			target := filepath.Join(dir, name)
			err := os.Mkdir(target, 0o700)
			if err == nil {
				err = unix.Mount(source, target, "", unix.MS_BIND, "")
			}
			if err == nil {
				err = unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|harmless, "")
			}
			if err != nil {
				return fmt.Errorf("mount %s: %w", source, err)
			}
		}
		return do()
	})
}
