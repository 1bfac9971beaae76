package fdstore

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
)

// TestAHolderThatFailsIsReplaced: the first holder cannot be started, the second dies, and the third gets the
// sockets for the next daemon.
func TestAHolderThatFailsIsReplaced(t *testing.T) {
	dir, err := os.MkdirTemp("", "fds") // the path of a socket is short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	errStart := errors.New("no memory")
	starts, reported := 0, false
	replaced, holderEnded := make(chan struct{}), make(chan error, 1)
	cfg := Config{Dir: dir, Report: func(err error) { reported = reported || errors.Is(err, errStart) }}
	cfg.Start = func(f *os.File) error {
		if starts++; starts == 1 {
			return errStart
		}
		l, err := net.FileListener(f)
		if err != nil {
			return err
		}
		listener := l.(*net.UnixListener)
		if starts == 2 {
			go func() {
				conn, err := listener.AcceptUnix()
				if l.Close(); err == nil {
					_ = send(conn, endOfList, nil)
					conn.Close()
				}
			}()
			return nil
		}
		go func() { holderEnded <- errors.Join(Hold(listener), l.Close()) }()
		close(replaced)
		return nil
	}
	socket, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-replaced; cancel() }()
	first := Open(cfg)
	first.Put("a", socket)
	if err := errors.Join(first.Run(ctx), socket.Close()); err != nil || !reported {
		t.Fatalf("Run: %v; the failed start was reported: %v", err, reported)
	}

	next := Open(cfg)
	files := next.Take("a")
	if len(files) != 1 {
		t.Fatalf("the next daemon gets %d sockets, want 1", len(files))
	}
	if err := errors.Join(files[0].Close(), next.Run(ctx), <-holderEnded); err != nil { // without Put, the holder has nothing left
		t.Error(err)
	}
}
