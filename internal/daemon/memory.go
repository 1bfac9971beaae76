package daemon

import (
	"fmt"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"
)

// keepInMemory makes sure that the exec root, which has the secrets of tasks, is in memory. If /run
// is on a disk, as in many containers, it mounts a tmpfs. The tmpfs stays when the daemon ends,
// because containers keep running.
func keepInMemory(dir string, log *slog.Logger) {
	ok, err := inMemory(dir)
	if err == nil && !ok {
		err = mountMemory(dir)
	}
	if err != nil {
		log.Warn("the secrets of this host's tasks are written to a disk: mount a tmpfs there before the daemon starts", "exec-root", dir, "err", err)
	}
}

func inMemory(dir string) (bool, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return false, err
	}
	return fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC, nil
}

func mountMemory(dir string) error {
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		return fmt.Errorf("it has %d entries from an earlier daemon, whose containers may still be running (%v)", len(entries), err)
	}
	return unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=711")
}
