package daemon

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/errdefs"
)

// TestDockersSocketIsALinkToSystemds checks that Docker's path links to the socket that systemd holds,
// that an existing Docker keeps its own socket, and that the link is removed with the daemon's files.
func TestDockersSocketIsALinkToSystemds(t *testing.T) {
	dir := t.TempDir()
	held, docker := filepath.Join(dir, "skep", "skep.sock"), filepath.Join(dir, "docker.sock")
	if err := os.Mkdir(filepath.Dir(held), 0o755); err != nil {
		t.Fatal(err)
	}
	systemd, err := net.Listen("unix", held)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	other, err := net.Listen("unix", docker)
	if err != nil {
		t.Fatal(err)
	}
	if err := linkSocket(docker, held); !errdefs.IsConflict(err) {
		t.Errorf("link over a live socket: got %v, want a conflict", err)
	}
	other.(*net.UnixListener).SetUnlinkOnClose(false)
	other.Close()

	have := []net.Listener{nil, systemd}
	if isServed(have, docker) {
		t.Error("another daemon's socket is reported as served by this one")
	}
	if got := systemdSocketPath(have); got != held {
		t.Errorf("systemd holds %q", got)
	}
	if err := linkSocket(docker, held); err != nil {
		t.Fatal(err)
	}
	if to, err := os.Readlink(docker); err != nil || to != "skep/skep.sock" {
		t.Errorf("link target = %q, %v; want skep/skep.sock", to, err)
	}
	if !isServed(have, docker) {
		t.Error("the daemon's own link is not reported as served")
	}

	if err := unlinkSocket(docker, filepath.Join(dir, "other")); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(docker); err != nil {
		t.Errorf("the link of another daemon is gone: %v", err)
	}
	if err := unlinkSocket(docker, filepath.Dir(held)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(docker); !os.IsNotExist(err) {
		t.Errorf("the link is still there: %v", err)
	}
}
