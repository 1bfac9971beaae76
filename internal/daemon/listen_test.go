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
		t.Errorf("in place of a socket that is served: %v", err)
	}
	other.(*net.UnixListener).SetUnlinkOnClose(false)
	other.Close()

	have := []net.Listener{nil, systemd}
	if served(have, docker) {
		t.Error("another's socket is taken for the daemon's")
	}
	if got := heldSocket(have); got != held {
		t.Errorf("systemd holds %q", got)
	}
	if err := linkSocket(docker, held); err != nil {
		t.Fatal(err)
	}
	if to, err := os.Readlink(docker); err != nil || to != "skep/skep.sock" {
		t.Errorf("a link to %q, %v", to, err)
	}
	if !served(have, docker) {
		t.Error("the daemon does not know its own link")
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
