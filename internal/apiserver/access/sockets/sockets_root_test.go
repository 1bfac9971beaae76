//go:build root

package sockets

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
)

func get(path string) string {
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}}
	resp, err := c.Get("http://socket/")
	if err != nil {
		return "no answer"
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

func TestSocketsOutliveTheDaemon(t *testing.T) {
	testenv.NeedRoot(t)
	dir, err := os.MkdirTemp("/run", "skep-sockets-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	file, path := filepath.Join(t.TempDir(), "sockets.json"), filepath.Join(dir, "traefik", "read.sock")
	readOnly := cluster.ClientRights{Role: cluster.RoleRead}

	s, stop := serve(t, file)
	if err := s.Create(Socket{Path: path, ClientRights: readOnly}); err != nil {
		t.Fatal(err)
	}
	if err := s.Create(Socket{Path: path, ClientRights: readOnly}); !errdefs.IsConflict(err) {
		t.Errorf("the same path again: %v", err)
	}
	if got := get(path); got != "read uid 0" {
		t.Error(got)
	}
	if _, err := s.Update(path, skepapi.RightsChange{Role: cluster.RoleLogs}); err != nil || get(path) != "logs uid 0" {
		t.Errorf("after an update: %s, %v", get(path), err)
	}
	stop()
	s, stop = serve(t, file)
	defer stop()
	if got := get(path); got != "logs uid 0" {
		t.Errorf("after a restart: %s", got)
	}
	open, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	// An answer shows that the connection was accepted. The kernel resets those that still wait.
	fmt.Fprint(open, "HEAD / HTTP/1.1\r\nHost: socket\r\n\r\n")
	if _, err := http.ReadResponse(bufio.NewReader(open), &http.Request{Method: "HEAD"}); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(open); err != nil {
		t.Errorf("an open connection: %v", err)
	}
	if got := get(path); got != "no answer" || len(s.List()) > 0 {
		t.Errorf("after its removal: %s, %v", got, s.List())
	}

	other := filepath.Join(dir, "precious")
	if err := os.WriteFile(other, []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := s.Create(Socket{Path: other, ClientRights: readOnly}); !errdefs.IsConflict(err) {
		t.Errorf("Create over an existing file: %v, want a conflict", err)
	}
	if b, _ := os.ReadFile(other); string(b) != "x" {
		t.Error("the other file is gone")
	}
	for _, bad := range []Socket{{Path: "read.sock", ClientRights: readOnly}, {Path: "/tmp/read.sock", ClientRights: readOnly}, {Path: path}} {
		if err := s.Create(bad); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}
