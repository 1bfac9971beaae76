package shims

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/ttrpc"
)

// listen creates the socket of a frozen shim: the kernel accepts connections, but they are never read.
func listen(t *testing.T) (dir string, ln *net.UnixListener) {
	t.Helper()
	dir, err := os.MkdirTemp("", "shims-") // short: t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Mkdir(filepath.Join(dir, "one"), 0o700); err != nil {
		t.Fatal(err)
	}
	ln, err = net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "one", "s"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	ln.SetUnlinkOnClose(false)
	return dir, ln
}

// answering is a task service that knows no container.
type answering struct{ taskapi.TTRPCTaskService }

func (answering) Connect(context.Context, *taskapi.ConnectRequest) (*taskapi.ConnectResponse, error) {
	return &taskapi.ConnectResponse{ShimPid: 42}, nil
}

func (answering) State(context.Context, *taskapi.StateRequest) (*taskapi.StateResponse, error) {
	return nil, errgrpc.ToGRPC(errdefs.ErrNotFound)
}

func open(t *testing.T, dir string, patience time.Duration) (*Pool, *Shim) {
	t.Helper()
	p, err := Open(t.Context(), Config{Dir: dir, PerShim: 1, Timeout: patience, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Disconnect)
	s, ok := p.Adopt("one")
	if !ok {
		t.Fatal("an unresponsive shim is treated as gone")
	}
	return p, s
}

// TestUnresponsiveShim checks that a shim that does not answer is kept, gets no new containers, and is polled
// until it answers. Its exit is detected through the kernel.
func TestUnresponsiveShim(t *testing.T) {
	dir, ln := listen(t)
	p, s := open(t, dir, 20*time.Millisecond)
	if _, err := s.Tasks.State(t.Context(), &taskapi.StateRequest{ID: "x"}); !errdefs.IsUnavailable(err) || !Unanswered(err) {
		t.Errorf("asked: %v", err)
	}
	s.used = 0
	if other := p.takeFullest(); other != nil || !s.Unresponsive() || closed(s.Gone) {
		t.Errorf("place %v, silent %t, gone %t", other, s.Unresponsive(), closed(s.Gone))
	}
	server, err := ttrpc.NewServer()
	if err != nil {
		t.Fatal(err)
	}
	taskapi.RegisterTTRPCTaskService(server, answering{})
	go server.Serve(context.Background(), ln)
	for s.Unresponsive() {
		if _, err := s.Tasks.Connect(t.Context(), &taskapi.ConnectRequest{}); err != nil && !Unanswered(err) {
			t.Fatal(err)
		}
	}
	if p.takeFullest() != s {
		t.Error("the shim responds again, but is not chosen for new containers")
	}
	if err := server.Close(); err != nil {
		t.Fatal(err)
	}
	<-s.Gone
	if _, err := s.Tasks.Wait(t.Context(), &taskapi.WaitRequest{ID: "x"}); !errdefs.IsNotFound(err) || Unanswered(err) {
		t.Errorf("Wait after the shim has gone: %v, want not found", err)
	}
}

// TestBrokenConnection checks that a shim is not considered gone when a connection to it breaks.
func TestBrokenConnection(t *testing.T) {
	dir, ln := listen(t)
	_, s := open(t, dir, time.Minute)
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	server, err := ttrpc.NewServer()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	taskapi.RegisterTTRPCTaskService(server, answering{})
	go server.Serve(context.Background(), ln)
	resp, err := s.Tasks.Connect(t.Context(), &taskapi.ConnectRequest{})
	if err != nil || resp.ShimPid != 42 || closed(s.Gone) {
		t.Errorf("asked over a new connection: %v %v, gone %t", resp, err, closed(s.Gone))
	}
}

// TestGoneWhileConnecting checks that the exit of a shim just after a connect is detected without any call.
func TestGoneWhileConnecting(t *testing.T) {
	for range 200 {
		dir, ln := listen(t)
		s := (&Pool{cfg: Config{Dir: dir}}).newShim("one")
		go ln.Close()
		_, _ = s.connect(t.Context()) // before or after the exit
		<-s.Gone
		_ = os.RemoveAll(dir)
	}
}

// TestCancelledOpenRemovesNothing covers a daemon that is stopped while it starts.
func TestCancelledOpenRemovesNothing(t *testing.T) {
	dir, ln := listen(t)
	defer ln.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Open(ctx, Config{Dir: dir, Log: slog.New(slog.DiscardHandler)}); err == nil {
		t.Error("Open with a cancelled context succeeded")
	}
	if _, err := os.Stat(filepath.Join(dir, "one", "s")); err != nil {
		t.Errorf("the shim's socket: %v", err)
	}
}

// TestOldProgram checks that a shim from before an upgrade keeps its containers and gets no new ones.
func TestOldProgram(t *testing.T) {
	dir, ln := listen(t)
	defer ln.Close()
	for program, old := range map[string]bool{"/now/skep-shim": false, "/before/skep-shim": true} {
		if err := os.WriteFile(filepath.Join(dir, "one", programFile), []byte(program), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := Open(t.Context(), Config{Dir: dir, PerShim: 2, Program: "/now/skep-shim", Timeout: time.Minute, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		s, ok := p.Adopt("one")
		if !ok {
			t.Fatal("the running shim was not found")
		}
		s.unresponsive.Store(false) // as if it had answered
		if got := p.takeFullest(); (got == nil) != old {
			t.Errorf("%s: a new container is given to %v", program, got)
		}
		p.Disconnect()
	}
}
