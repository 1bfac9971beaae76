package socketfile

import (
	"net"
	"os"
	"path/filepath"
	"testing"
)

func TestDialDoesNotFollowALink(t *testing.T) {
	dir := t.TempDir()
	socket, link := filepath.Join(dir, "s"), filepath.Join(dir, "link")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := os.Symlink(socket, link); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]bool{socket: true, link: false} {
		conn, err := Dial(t.Context(), path)
		if err == nil {
			conn.Close()
		}
		if (err == nil) != want {
			t.Errorf("%s: %v", path, err)
		}
	}
}
