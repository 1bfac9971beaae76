package daemon

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestLinkForLogCollectors checks that the link is only created if Docker was never on the host, and that
// it is removed again.
func TestLinkForLogCollectors(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	root, log := t.TempDir(), slog.New(slog.DiscardHandler)
	run, at := filepath.Join(root, "run"), filepath.Join(root, "docker", "containers")
	for _, own := range []string{"first", "second"} { // the data root moves
		own = filepath.Join(root, own)
		if err := os.Mkdir(own, 0o700); err != nil {
			t.Fatal(err)
		}
		linkContainers(own, run, at, log)
		if to, err := filepath.EvalSymlinks(at); to != own {
			t.Errorf("the link leads to %q, %v; want %q", to, err, own)
		}
	}
	if err := unlinkContainers(run, at); err != nil {
		t.Error(err)
	}
	if _, err := os.Lstat(filepath.Dir(at)); err == nil {
		t.Error("Docker's directory is left")
	}

	// Docker's containers are on another disk.
	disk := filepath.Join(root, "disk")
	if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(disk, at); err != nil {
		t.Fatal(err)
	}
	linkContainers(filepath.Join(root, "first"), run, at, log)
	if err := unlinkContainers(run, at); err != nil {
		t.Error(err)
	}
	beforeDocker(t, run, at)
	if to, err := os.Readlink(at); to != disk {
		t.Errorf("Docker's own link leads to %q, %v", to, err)
	}
}

// TestDockerFindsNoLink: the drop-in of docker.service removes skep's link.
func TestDockerFindsNoLink(t *testing.T) {
	root := t.TempDir()
	run, at := filepath.Join(root, "run"), filepath.Join(root, "containers")
	if err := os.Symlink(run, at); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		beforeDocker(t, run, at)
		if _, err := os.Lstat(at); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Lstat of the link: %v, want it removed", err)
		}
	}
}

// beforeDocker runs the command that `skep install` makes systemd run before dockerd, with other paths.
func beforeDocker(t *testing.T, run, at string) {
	t.Helper()
	unit, err := os.ReadFile("install/docker.conf")
	if err != nil {
		t.Fatal(err)
	}
	_, command, _ := strings.Cut(string(unit), "ExecStartPre=-/bin/sh -c '")
	command = strings.NewReplacer("$$", "$", runContainers, run, dockerContainers, at, "'", "").Replace(command)
	if !strings.Contains(command, run) || !strings.Contains(command, at) {
		t.Fatalf("the command does not name the link: %s", command)
	}
	if out, err := exec.Command("/bin/sh", "-c", command).CombinedOutput(); err != nil {
		t.Errorf("%s: %v: %s", command, err, out)
	}
}
