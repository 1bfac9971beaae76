package runtime

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/testenv"
)

func TestABuildWithoutResticUsesTheHosts(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	_, err := unpackResticFrom(fstest.MapFS{}, t.TempDir())
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "install restic") {
		t.Errorf("without restic: %v", err)
	}
	want := filepath.Join(bin, "restic")
	if err := os.WriteFile(want, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if path, err := unpackResticFrom(fstest.MapFS{}, t.TempDir()); err != nil || path != want {
		t.Errorf("got %q (%v), want %q", path, err, want)
	}
}

// TestUnpackRestic checks that the pinned restic is written once, and that other versions are removed.
func TestUnpackRestic(t *testing.T) {
	if _, err := fs.Stat(embedded.Restic(), "restic.xz"); err != nil {
		testenv.Missing(t, "%v: run scripts/build-restic.sh first", err)
	}
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "old", "restic"), 0o700); err != nil {
		t.Fatal(err)
	}
	path, err := UnpackRestic(dir)
	if err != nil {
		t.Fatal(err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "*", "*")); err != nil || !slices.Equal(left, []string{path}) {
		t.Errorf("left: %q (%v), want only %s", left, err, path)
	}
	first, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := UnpackRestic(dir); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(path); err != nil || !os.SameFile(st, first) {
		t.Errorf("an intact program was replaced: %v", err)
	}

	out, err := exec.Command(path, "version").Output()
	words := strings.Fields(string(out)) // restic VERSION compiled with ...
	if err != nil || len(words) < 2 {
		t.Fatalf("restic version: %q, %v", out, err)
	}
	mod, err := os.ReadFile("../../../third_party/restic/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if want := "github.com/restic/restic v" + words[1] + " "; !strings.Contains(string(mod), want) {
		t.Errorf("third_party/restic/go.mod does not pin %q", want)
	}
}
