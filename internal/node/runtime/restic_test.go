package runtime

import (
	"bytes"
	"compress/gzip"
	"errors"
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
)

// packedRestic returns the files of a build whose restic has the given content.
func packedRestic(t *testing.T, content string) fs.FS {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write([]byte(content))
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return fstest.MapFS{"restic.gz": {Data: packed.Bytes()}}
}

func TestUnpackResticLeavesOnlyItsOwnVersion(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "restic")
	for _, content := range []string{"old", "new", "new"} {
		path, err := unpackResticFrom(packedRestic(t, content), dir)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != content {
			t.Errorf("%s has %q (%v), want %q", path, got, err, content)
		}
		if left, err := filepath.Glob(filepath.Join(dir, "*", "*")); err != nil || !slices.Equal(left, []string{path}) {
			t.Errorf("left: %q (%v), want only %s", left, err, path)
		}
	}
}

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

func TestEmbeddedResticIsThePinnedOne(t *testing.T) {
	if _, err := fs.Stat(embedded.Restic(), "restic.gz"); err != nil {
		t.Skipf("SKIPPED: %v: run scripts/build-restic.sh first", err)
	}
	path, err := UnpackRestic(t.TempDir())
	if err != nil {
		t.Fatal(err)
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
