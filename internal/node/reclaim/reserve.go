package reclaim

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// The reserve is a file in the data root that holds the space which a daemon needs to start.
const (
	reserveFile = "reserve"
	reserveSize = 8 << 20
)

// ReleaseReserve removes the reserve of a data root whose disk is full. The daemon calls it before it writes there.
func ReleaseReserve(dir string) {
	if u, err := Measure(dir); err == nil && u.Free < reserveSize {
		_ = os.Remove(filepath.Join(dir, reserveFile)) // an earlier start may have removed it
	}
}

// createReserve creates the reserve if it is missing and the disk has room. A file system that cannot allocate
// space gets an empty file.
func createReserve(dir string) {
	if u, err := Measure(dir); err != nil || u.Free < 8*reserveSize {
		return
	}
	if f, err := os.OpenFile(filepath.Join(dir, reserveFile), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
		_ = unix.Fallocate(int(f.Fd()), 0, 0, reserveSize)
		f.Close()
	}
}
