package rootfs

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"
)

// TestOnlyRegularUserFilesAreRead checks that a FIFO or another special file in place of /etc/passwd is not
// read, and does not block.
func TestOnlyRegularUserFilesAreRead(t *testing.T) {
	root := t.TempDir()
	for _, dir := range []string{"etc", "dir/passwd"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Mkfifo(filepath.Join(root, "etc/fifo"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, "real"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"link": "fifo", "out": "../../../../etc/passwd", "none": "nothing", "own": "/etc/../real"} {
		if err := os.Symlink(to, filepath.Join(root, "etc", link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"etc/fifo", "etc/link", "dir/passwd"} {
		if data, err := readIn(root, name); err == nil {
			t.Errorf("%s: read %q", name, data)
		}
	}
	for _, name := range []string{"etc/none", "etc/out", "nowhere/passwd"} {
		if data, err := readIn(root, name); err != nil || data != nil {
			t.Errorf("%s: %q %v", name, data, err)
		}
	}
	// A bind of a root directory is read without mounting it: the caller may be inside of it.
	whole := []mount.Mount{{Type: "bind", Source: root}}
	if data, err := readRootFile(whole, "etc/own"); err != nil || string(data) != "x" {
		t.Errorf("by a link from the root: %q %v", data, err)
	}
}
