//go:build root

package daemon

import (
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestSocketsAreStored checks that systemd stores a socket with limited rights, and that the next daemon
// tells it from the unit's sockets, which have all rights.
func TestSocketsAreStored(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	systemd.SetReadDeadline(time.Now().Add(time.Minute)) // only ends a hang
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "notify"))
	path := filepath.Join(dir, "read.sock")
	l, err := listenStored(path, rootOnly, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	message, control := make([]byte, 1000), make([]byte, 1000)
	n, m, _, _, err := systemd.ReadMsgUnix(message, control)
	if err != nil {
		t.Fatal(err)
	}
	_, name, _ := strings.Cut(string(message[:n]), "FDNAME=")
	all, err := unix.ParseSocketControlMessage(control[:m])
	if err != nil || len(all) != 1 || !strings.HasPrefix(string(message[:n]), "FDSTORE=1\n") {
		t.Fatalf("%q with %d messages, %v", message[:n], len(all), err)
	}
	fds, err := unix.ParseUnixRights(&all[0])
	if err != nil {
		t.Fatal(err)
	}
	l.Close() // the daemon ends

	unit, err := net.Listen("unix", filepath.Join(dir, "skep.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer unit.Close()
	f, err := unit.(*net.UnixListener).File()
	if err != nil {
		t.Fatal(err)
	}
	got := classifySockets([]*os.File{os.NewFile(uintptr(fds[0]), name), os.NewFile(f.Fd(), "skep.socket")})
	if len(got.own) != 1 || got.stored[name] == nil {
		t.Fatalf("got %d sockets from the unit and stored sockets %v, want 1 and the stored one", len(got.own), got.stored)
	}
	if again, err := storedName(path); again != name {
		t.Errorf("the file is now %s, not %s: %v", again, name, err)
	}
	client, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	conn, err := got.stored[name].Accept()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, "x"); err != nil {
		t.Error(err)
	}
	conn.Close()
	if err := (&storedSocket{got.stored[name], path, name}).Remove(); err != nil {
		t.Error(err)
	}
	if n, _, _, _, err := systemd.ReadMsgUnix(message, control); err != nil || !strings.HasPrefix(string(message[:n]), "FDSTOREREMOVE=1\nFDNAME="+name) {
		t.Errorf("%q, %v", message[:n], err)
	}
}
