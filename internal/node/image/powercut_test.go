//go:build root

package image

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/testenv"
)

func runProgram(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", name, err, out)
	}
}

// mountDisk mounts a file with a file system until the test ends.
func mountDisk(t *testing.T, disk string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if out, err := exec.Command("mount", "-o", "loop", disk, dir).CombinedOutput(); err != nil {
		t.Skipf("cannot mount a loop device: %v: %s", err, out)
	}
	t.Cleanup(func() { runProgram(t, "umount", "--lazy", dir) })
	return dir
}

// TestLayersSurviveAPowerCut looks at a copy of the disk from just after a load, without what was only in memory.
func TestLayersSurviveAPowerCut(t *testing.T) {
	needRoot(t)
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		testenv.Missing(t, "it needs Debian's e2fsprogs package")
	}
	disk := filepath.Join(t.TempDir(), "disk")
	runProgram(t, "mkfs.ext4", "-q", disk, "32M")
	l, err := layers.Open(t.Context(), layers.Config{Root: mountDisk(t, disk)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	data, _ := dockerArchive(t, "one", "web:1")
	load(t, New(Config{Client: l.Client, Snapshotter: l.Snapshotter}), data)
	runProgram(t, "cp", disk, disk+".cut")

	found := 0
	err = filepath.WalkDir(mountDisk(t, disk+".cut"), func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() != "content" {
			return err
		}
		found++
		text, err := os.ReadFile(path)
		if string(text) != "one" {
			t.Errorf("the image's file has %q", text)
		}
		return err
	})
	if err != nil || found == 0 {
		t.Errorf("%d files: %v", found, err)
	}
}
