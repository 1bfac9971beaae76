//go:build root

package daemon

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestExecRootIsInMemory checks that a tmpfs is mounted on an empty directory on a disk, and that a later
// daemon finds it mounted.
func TestExecRootIsInMemory(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	if is, err := inMemory(dir); is || err != nil {
		t.Skipf("the directory for temporary files is in memory itself (%v)", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	var log bytes.Buffer
	for range 2 {
		keepInMemory(dir, slog.New(slog.NewTextHandler(&log, nil)))
		if is, err := inMemory(dir); !is || err != nil || log.Len() > 0 {
			t.Fatalf("%v %v %s", is, err, &log)
		}
		if err := os.WriteFile(filepath.Join(dir, "kept"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "kept")); err != nil {
		t.Errorf("the second daemon mounted over the first one's files: %v", err)
	}
	used := t.TempDir()
	if err := os.WriteFile(filepath.Join(used, "x"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	keepInMemory(used, slog.New(slog.NewTextHandler(&log, nil)))
	if is, _ := inMemory(used); is || !strings.Contains(log.String(), "written to a disk") {
		t.Errorf("exec root in use by an earlier daemon: in memory = %v, want false and a warning: %s", is, &log)
	}
}
