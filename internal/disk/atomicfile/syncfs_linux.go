package atomicfile

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// SyncFS makes all changes of the file system of a path durable.
func SyncFS(path string) error {
	if err := faultfs.Fault("syncfs", path); err != nil {
		return err
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}
