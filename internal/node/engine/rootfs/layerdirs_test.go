package rootfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestLinkedLayersShowWhatTheirOverlayShows(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"low/kept", "low/changed", "low/gone/a", "low/kind/a", "high/changed", "high/kind", "high/link/a", "outside/b"} {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(name), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Mknod(dir+"/high/gone", unix.S_IFCHR, 0); errors.Is(err, unix.EPERM) {
		t.Skip("this kernel lets only root create whiteouts")
	}
	if err := errors.Join(os.Symlink(dir+"/outside", dir+"/low/link"), os.Mkdir(dir+"/merged", 0o755)); err != nil {
		t.Fatal(err)
	}

	if err := LinkLayers(dir+"/merged", []string{dir + "/low", dir + "/high"}); err != nil {
		t.Fatal(err)
	}

	var got []string
	err := filepath.WalkDir(dir+"/merged", func(file string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		text, err := os.ReadFile(file)
		got = append(got, string(text))
		return err
	})
	if want := []string{"high/changed", "low/kept", "high/kind", "high/link/a"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the files are %q, want %q; error %v", got, want, err)
	}
}
