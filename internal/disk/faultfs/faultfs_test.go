package faultfs

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestReadAtMost(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, []byte("1234"), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, err := ReadAtMost(path, 4); string(b) != "1234" || err != nil {
		t.Errorf("%q, %v", b, err)
	}
	if err := os.Truncate(path, 1<<40); err != nil { // a sparse file, which any container can create
		t.Fatal(err)
	}
	if b, err := ReadAtMost(path, 4); b != nil || !errors.Is(err, syscall.EFBIG) || err.Error() != path+" is larger than 4 bytes: file too large" {
		t.Errorf("%q, %v", b, err)
	}
}

// TestTreeSize checks that each file counts once, and that symbolic links are not followed.
func TestTreeSize(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	write := func(path string, size int) {
		t.Helper()
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, make([]byte, size), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(other, "f"), 1000)
	write(filepath.Join(dir, "a/b/f"), 5)
	write(filepath.Join(dir, "g"), 7)
	err := errors.Join(os.Link(filepath.Join(dir, "g"), filepath.Join(dir, "a/h")), os.Symlink(other, filepath.Join(dir, "l")))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := TreeSize(dir), int64(5+7+len(other)); got != want {
		t.Errorf("%d bytes, want %d", got, want)
	}
	if got := TreeSize(filepath.Join(dir, "none")); got != 0 {
		t.Errorf("TreeSize of a missing directory = %d, want 0", got)
	}
}
