//go:build root

package layers

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

func TestAFullDiskDoesNotChangeTheSnapshotter(t *testing.T) {
	testenv.NeedRoot(t)
	root := t.TempDir()
	if err := unix.Mount("tmpfs", root, "tmpfs", 0, "nr_inodes=64"); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(root, unix.MNT_DETACH)
	open := func() string {
		s := &Store{log: slog.New(slog.DiscardHandler)}
		if err := s.openSnapshotters(root); err != nil {
			t.Fatal(err)
		}
		s.snaps[s.Snapshotter].Close()
		return s.Snapshotter
	}
	if open() != Overlay {
		t.Skip("this kernel has no overlayfs on tmpfs")
	}
	for i := 0; os.WriteFile(filepath.Join(root, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
	}
	if got := open(); got != Overlay {
		t.Errorf("the snapshotter is %s", got)
	}
}
