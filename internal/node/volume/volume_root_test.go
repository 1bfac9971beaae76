//go:build root

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestForeignFilesAreNotRemoved checks that removing a volume spares host mounts inside it, and that a
// restart removes no hidden directories except the daemon's own leftovers.
func TestForeignFilesAreNotRemoved(t *testing.T) {
	testenv.NeedRoot(t)
	root, photos := t.TempDir(), t.TempDir()
	s := newStore(t, root, nil)
	v, err := s.Create(t.Context(), volume.CreateRequest{Name: "data"})
	inside := filepath.Join(v.Mountpoint, "photos")
	err = errors.Join(err, os.Mkdir(inside, 0o755), os.WriteFile(filepath.Join(photos, "p"), nil, 0o600), unix.Mount(photos, inside, "", unix.MS_BIND, ""))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(inside, unix.MNT_DETACH) })
	if err := s.Remove(t.Context(), "data", true); !errdefs.IsConflict(err) || !strings.Contains(err.Error(), inside) {
		t.Errorf("removed: %v", err)
	}
	if _, err := os.Stat(filepath.Join(photos, "p")); err != nil {
		t.Error(err)
	}
	if err := errors.Join(unix.Unmount(inside, 0), s.Remove(t.Context(), "data", false)); err != nil {
		t.Error(err)
	}
	for _, dir := range []string{".snapshots/x", ".new-1/x", ".gone-1/x"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	newStore(t, root, nil)
	if left, err := os.ReadDir(root); err != nil || len(left) != 1 || left[0].Name() != ".snapshots" {
		t.Errorf("left: %v, %v", left, err)
	}
}

// TestAdopt checks that the mounts of an earlier daemon stay only for running containers.
func TestAdopt(t *testing.T) {
	testenv.NeedRoot(t)
	root := t.TempDir()
	s := newStore(t, root, nil)
	var paths []string
	for _, name := range []string{"used", "left"} {
		if _, err := s.Create(t.Context(), volume.CreateRequest{Name: name, DriverOpts: map[string]string{"type": "tmpfs", "device": "tmpfs"}}); err != nil {
			t.Fatal(err)
		}
		path, err := s.Mount(t.Context(), name, "c1")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(path, unix.MNT_DETACH) })
		paths = append(paths, path)
	}
	s = newStore(t, root, nil)
	if err := s.Adopt(t.Context(), map[string][]string{"used": {"c1"}, "gone": {"c1"}}); err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{true, false} {
		if is, err := mountinfo.Mounted(paths[i]); err != nil || is != want {
			t.Errorf("%s is mounted: %t %v", paths[i], is, err)
		}
	}
	if err := s.Unmount(t.Context(), "used", "c1"); err != nil {
		t.Fatal(err)
	}
	if is, err := mountinfo.Mounted(paths[0]); err != nil || is {
		t.Errorf("still mounted = %t, %v; want false", is, err)
	}
}

func TestMounts(t *testing.T) {
	testenv.NeedRoot(t)
	root, source := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "seen"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, v := range []string{"bound", "mem"} {
			unix.Unmount(filepath.Join(root, v, "_data"), unix.MNT_DETACH)
		}
	})
	s := newStore(t, root, nil)
	for name, opts := range map[string]map[string]string{
		"bound":  {"type": "none", "device": source, "o": "bind,ro"},
		"mem":    {"type": "tmpfs", "device": "tmpfs", "o": "size=1m,noexec"},
		"broken": {"type": "none", "device": "/nonexistent-skep", "o": "bind"},
	} {
		if _, err := s.Create(t.Context(), volume.CreateRequest{Name: name, DriverOpts: opts}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Mount(t.Context(), "broken", "c"); err == nil || !strings.Contains(err.Error(), "failed to mount local volume: mount /nonexistent-skep:") || !strings.HasSuffix(err.Error(), "no such file or directory") {
		t.Errorf("broken: %v", err)
	}
	path, err := s.Mount(t.Context(), "bound", "c1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(path, "seen")); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(filepath.Join(path, "new"), nil, 0o600); err == nil {
		t.Error("a read-only volume was written to")
	}
	s = newStore(t, root, nil) // the daemon restarts while c1 runs
	for _, holder := range []string{"c1", "c1", "c2"} {
		if _, err := s.Mount(t.Context(), "bound", holder); err != nil {
			t.Fatal(err)
		}
	}
	for holder, want := range map[string]bool{"c1": true} {
		if err := s.Unmount(t.Context(), "bound", holder); err != nil {
			t.Fatal(err)
		}
		if got, err := mountinfo.Mounted(path); err != nil || got != want {
			t.Errorf("mounted after %s left: %v %v", holder, got, err)
		}
	}
	for range 2 {
		if err := s.Unmount(t.Context(), "bound", "c2"); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := mountinfo.Mounted(path); err != nil || got {
		t.Errorf("still mounted: %v", err)
	}
	mem, err := s.Mount(t.Context(), "mem", "c1")
	if err != nil {
		t.Fatal(err)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(mem, &st); err != nil || st.Type != unix.TMPFS_MAGIC || st.Blocks*uint64(st.Bsize) != 1<<20 {
		t.Errorf("tmpfs: %+v %v", st, err)
	}
	s = newStore(t, root, nil)
	if err := s.Remove(t.Context(), "mem", false); err != nil { // not mounted since the restart
		t.Error(err)
	}
}
