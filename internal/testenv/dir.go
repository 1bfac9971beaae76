package testenv

import (
	"os"
	"testing"
)

// MemoryDir returns a temporary directory, in memory if possible, for tests that often wait for writes.
func MemoryDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "skep-sim-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
