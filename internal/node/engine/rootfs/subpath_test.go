package rootfs

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A subpath is resolved inside of its volume, also on a kernel without openat2.
func TestSubpathsStayInTheirVolume(t *testing.T) {
	outside, volume := t.TempDir(), t.TempDir()
	if err := os.MkdirAll(filepath.Join(volume, "a/b"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, to := range map[string]string{"in": "a/b", "out": outside, "up": "../" + filepath.Base(outside)} {
		if err := os.Symlink(to, filepath.Join(volume, name)); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.Stat(filepath.Join(volume, "a/b"))
	if err != nil {
		t.Fatal(err)
	}
	for kind, open := range map[string]func(volume, subpath string) (int, error){"openat2": openBelow, "step by step": openStepwise} {
		for subpath, there := range map[string]bool{"a/b": true, "a/../a/b": true, "in": true, "out": false, "up": false, "../x": false, "/etc": false, "none": false} {
			fd, err := open(volume, subpath)
			if (err == nil) != there {
				t.Errorf("%s: %s: %v", kind, subpath, err)
			}
			if err != nil {
				continue
			}
			f := os.NewFile(uintptr(fd), subpath)
			if got, err := f.Stat(); err != nil || there && !os.SameFile(got, want) {
				t.Errorf("%s: %s leads elsewhere: %v", kind, subpath, err)
			}
			if flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC == 0 {
				t.Errorf("%s: %s: the descriptor lacks FD_CLOEXEC, so containers would inherit it", kind, subpath)
			}
			if err := f.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}
