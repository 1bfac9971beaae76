package runtime

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/testenv"
)

func TestRuncVersionIsThePinnedOne(t *testing.T) {
	mod, err := os.ReadFile("../../../third_party/runc/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if want := "github.com/opencontainers/runc v" + PinnedRunc + " "; !strings.Contains(string(mod), want) {
		t.Errorf("third_party/runc/go.mod does not pin %q", want)
	}
}

// hostRunc makes a fake runc with the given version the only program in $PATH.
func hostRunc(t *testing.T, version string) (path string) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	path = filepath.Join(dir, "runc")
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho runc version "+version+"\necho spec: 1.0.2\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestHostRunc(t *testing.T) {
	for version, c := range map[string]struct{ good, maps bool }{
		"1.0.0~rc93+ds1": {}, "1.0.3": {}, "": {},
		"1.1.5+ds1": {good: true}, "1.3.0": {good: true, maps: true},
	} {
		path := hostRunc(t, version)
		p, err := unpackFrom(fstest.MapFS{}, t.TempDir())
		if !c.good {
			if err == nil {
				t.Errorf("runc %q is accepted", version)
			}
			continue
		}
		if err != nil || p.Runc != path || p.RuncVersion != version || p.MapsUsers() != c.maps {
			t.Errorf("runc %q: %+v, %v", version, p, err)
		}
	}
	t.Setenv("PATH", t.TempDir())
	if _, err := unpackFrom(fstest.MapFS{}, t.TempDir()); err == nil || !strings.Contains(err.Error(), "Debian's package runc") {
		t.Errorf("without runc: %v", err)
	}
}

// TestMissingProgramsAreCopiesOfSelf: programs that a build does not embed are copies of the executable. The
// copy is made once, and survives a replacement of the executable.
func TestMissingProgramsAreCopiesOfSelf(t *testing.T) {
	hostRunc(t, "1.1.5")
	dir := t.TempDir()
	p, err := unpackFrom(fstest.MapFS{}, dir)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"runc", "shim", "logger", "init"}; !slices.Equal(p.Missing, want) {
		t.Errorf("missing: %q, want %q", p.Missing, want)
	}
	if (p.Init != "") != (Self() != "") {
		t.Errorf("Init = %q, Self = %q; want both set or both empty", p.Init, Self())
	}
	program, err := os.ReadFile(self)
	if err != nil {
		t.Fatal(err)
	}
	shim, err := os.Stat(p.Shim)
	if err != nil {
		t.Fatal(err)
	}
	logger := filepath.Join(filepath.Dir(p.Shim), LoggerFile)
	if st, err := os.Stat(logger); err != nil || !os.SameFile(st, shim) {
		t.Errorf("the logger is not the same file as the shim: %v", err)
	}
	if got, err := os.ReadFile(p.Shim); err != nil || !bytes.Equal(got, program) {
		t.Errorf("the shim has %d bytes of %d, %v", len(got), len(program), err)
	}
	if _, err := unpackFrom(fstest.MapFS{}, dir); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(p.Shim); err != nil || !os.SameFile(st, shim) {
		t.Errorf("an intact program was replaced: %v", err)
	}
	if err := os.Truncate(p.Shim, 1000); err != nil {
		t.Fatal(err)
	}
	if _, err := unpackFrom(fstest.MapFS{}, dir); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{p.Shim, logger} {
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, program) {
			t.Errorf("%s has %d bytes of %d, %v", path, len(got), len(program), err)
		}
	}
}

// TestUnpackReplacesPartialFiles: a program that a power failure has truncated is replaced. An intact one is
// not, because it may be running.
func TestUnpackReplacesPartialFiles(t *testing.T) {
	dir := t.TempDir()
	if _, err := fs.Stat(embedded.Runtime(), "runc.gz"); err != nil {
		testenv.Missing(t, "%v: run scripts/build-runtime.sh first", err)
	}
	p, err := Unpack(dir)
	if err != nil {
		t.Fatal(err)
	}
	for path, version := range map[string]string{p.Runc: p.RuncVersion, p.Init: p.InitVersion} {
		if got, err := versionOf(path); err != nil || got != version {
			t.Errorf("%s reports version %q (%v), want %q", path, got, err, version)
		}
	}
	whole, err := os.ReadFile(p.Runc)
	if err != nil {
		t.Fatal(err)
	}
	shim, err := os.Stat(p.Shim)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(p.Runc, int64(len(whole)/2)); err != nil {
		t.Fatal(err)
	}
	if _, err := Unpack(dir); err != nil {
		t.Fatal(err)
	}
	if again, err := os.ReadFile(p.Runc); err != nil || !bytes.Equal(again, whole) {
		t.Errorf("%d bytes of %d, %v", len(again), len(whole), err)
	}
	if st, err := os.Stat(p.Shim); err != nil || !os.SameFile(st, shim) {
		t.Errorf("an intact program was replaced: %v", err)
	}
}

func TestSweep(t *testing.T) {
	dir := t.TempDir()
	for _, build := range []string{"old", "running", "new"} {
		if err := os.MkdirAll(filepath.Join(dir, build, "x"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := Sweep(dir, []string{"/by/another/path/running/skep-shim", filepath.Join(dir, "new", "skep-shim")}); err != nil {
		t.Fatal(err)
	}
	left, err := filepath.Glob(filepath.Join(dir, "*"))
	if want := []string{filepath.Join(dir, "new"), filepath.Join(dir, "running")}; err != nil || !slices.Equal(left, want) {
		t.Errorf("left: %q, want %q", left, want)
	}
}
