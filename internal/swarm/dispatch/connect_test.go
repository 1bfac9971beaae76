package dispatch

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
)

// twoManagers returns a leader, a follower, and the connections that node w1 accepts.
func twoManagers(w *world) (managers [2]*Server, accepted chan net.Conn, stop func()) {
	w.addNode("m1", manager)
	w.addNode("m2", manager)
	w.addNode("w1", worker)
	managers = [2]*Server{w.manager("m1"), w.manager("m2")}
	stop = w.lead(managers[0])
	n := w.node("w1", worker, "m1:2377", "m2:2377")
	accepted = make(chan net.Conn, maxConns)
	n.client.Accept["api"] = func(c net.Conn) { accepted <- c }
	settle(time.Second)
	return managers, accepted, stop
}

// connected connects a manager to w1 and returns both ends.
func connected(t *testing.T, s *Server, accepted chan net.Conn) (here, there net.Conn) {
	t.Helper()
	here, err := s.Connect(t.Context(), "w1", "api")
	if err != nil {
		t.Fatal(err)
	}
	return here, <-accepted
}

func halfClose(t *testing.T, c net.Conn) {
	t.Helper()
	if err := c.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Error(err)
	}
}

// eachManager runs a test with connections of the leader and of a follower.
func eachManager(t *testing.T, f func(t *testing.T, here, there net.Conn)) {
	bubble(t, func(t *testing.T, w *world) {
		managers, accepted, _ := twoManagers(w)
		for _, s := range managers {
			here, there := connected(t, s, accepted)
			f(t, here, there)
			here.Close()
			there.Close()
		}
	})
}

func TestAConnectionCarriesDataBothWays(t *testing.T) {
	eachManager(t, func(t *testing.T, here, there net.Conn) {
		up, down := bytes.Repeat([]byte("to the node "), 100_000), bytes.Repeat([]byte("to the manager "), 90_000)
		send := func(c net.Conn, data []byte) {
			if n, err := c.Write(data); n != len(data) || err != nil {
				t.Errorf("%d bytes were written: %v", n, err)
			}
			halfClose(t, c)
		}
		go send(here, up)
		go send(there, down)
		for _, c := range []struct {
			net.Conn
			want []byte
		}{{there, up}, {here, down}} {
			if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, c.want) {
				t.Errorf("%d bytes of %d, %v", len(got), len(c.want), err)
			}
		}
	})
}

func TestHalfClose(t *testing.T) {
	eachManager(t, func(t *testing.T, here, there net.Conn) {
		halfClose(t, here)
		if got, err := io.ReadAll(there); len(got) != 0 || err != nil {
			t.Errorf("%q, %v", got, err)
		}
		if _, err := here.Write([]byte("x")); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("a write after the end: %v", err)
		}
		for range 3 {
			if _, err := io.WriteString(there, "more"); err != nil {
				t.Fatal(err)
			}
			got := make([]byte, 4)
			if _, err := io.ReadFull(here, got); err != nil || string(got) != "more" {
				t.Errorf("%q, %v", got, err)
			}
		}
		there.Close()
		if got, err := io.ReadAll(here); len(got) != 0 || err != nil {
			t.Errorf("%q, %v", got, err)
		}
	})
}

// TestDataWrittenBeforeCloseArrives checks this with a slow reader.
func TestDataWrittenBeforeCloseArrives(t *testing.T) {
	eachManager(t, func(t *testing.T, here, there net.Conn) {
		go func() {
			if _, err := there.Write(make([]byte, 1<<20)); err != nil {
				t.Error(err)
			}
			there.Close()
		}()
		total := 0
		for buf := make([]byte, 64<<10); ; {
			time.Sleep(time.Minute)
			n, err := here.Read(buf)
			total += n
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatalf("after %d bytes: %v", total, err)
			}
		}
		if total != 1<<20 {
			t.Errorf("%d bytes arrived", total)
		}
	})
}

// TestASlowReaderBlocksTheWriter checks that the writer blocks until the reader closes the connection.
func TestASlowReaderBlocksTheWriter(t *testing.T) {
	eachManager(t, func(t *testing.T, here, there net.Conn) {
		written, ended := 0, make(chan error)
		go func() {
			for {
				n, err := there.Write(make([]byte, 64<<10))
				if written += n; err != nil {
					ended <- err
					return
				}
			}
		}()
		synctest.Wait()
		if written > 64<<20 {
			t.Errorf("%d bytes were written, and none read", written)
		}
		here.Close()
		if err := <-ended; err == nil {
			t.Error("a write to a closed connection succeeds")
		}
	})
}

func TestDeadlines(t *testing.T) {
	eachManager(t, func(t *testing.T, here, there net.Conn) {
		there.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := there.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a read: %v", err)
		}
		there.SetReadDeadline(time.Time{})
		ended := make(chan error)
		go func() {
			_, err := there.Read(make([]byte, 1))
			ended <- err
		}()
		synctest.Wait()
		there.SetReadDeadline(time.Unix(1, 0)) // as net/http does before a connection is hijacked
		if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a pending read: %v", err)
		}
		there.SetDeadline(time.Time{})
		if _, err := io.WriteString(here, "x"); err != nil {
			t.Error(err)
		}
		if _, err := there.Read(make([]byte, 1)); err != nil {
			t.Errorf("after the deadline was removed: %v", err)
		}
		there.SetWriteDeadline(time.Now().Add(time.Second))
		for err := error(nil); ; {
			if _, err = there.Write(make([]byte, 1<<20)); err != nil {
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("a write: %v", err)
				}
				break
			}
		}
	})
}

// TestLostConnectionIsNotEOF covers the loss of the leader and of the node.
func TestLostConnectionIsNotEOF(t *testing.T) {
	for what, lose := range map[string]func(w *world, stop func()){
		"together with the leader":           func(_ *world, stop func()) { stop() },
		"the connection to node w1 was lost": func(w *world, _ func()) { w.sever() },
	} {
		bubble(t, func(t *testing.T, w *world) {
			managers, accepted, stop := twoManagers(w)
			for i, s := range managers {
				here, there := connected(t, s, accepted)
				if i == 0 {
					defer func() {
						if _, err := here.Read(make([]byte, 1)); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), what) {
							t.Errorf("on the leader: %v, want %q", err, what)
						}
						if _, err := there.Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) {
							t.Errorf("on the node: %v", err)
						}
					}()
					continue
				}
				lose(w, stop)
				if _, err := here.Read(make([]byte, 1)); !errdefs.IsUnavailable(err) {
					t.Errorf("on a follower: %v", err)
				}
				if _, err := there.Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) {
					t.Errorf("on the node: %v", err)
				}
			}
		})
	}
}

func TestConnectionsThatAreRefused(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		managers, accepted, _ := twoManagers(w)
		for _, s := range managers {
			if _, err := s.Connect(t.Context(), "w7", "api"); !errdefs.IsUnavailable(err) {
				t.Errorf("no such node: %v", err)
			}
			if _, err := s.Connect(t.Context(), "w1", "later"); !errdefs.IsNotImplemented(err) || !strings.Contains(err.Error(), "later") {
				t.Errorf("a node without connections: %v", err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if _, err := s.Connect(ctx, "w1", "api"); err == nil {
				t.Error("a cancelled call connects")
			}
		}
		var open []net.Conn
		for range maxConns {
			here, there := connected(t, managers[0], accepted)
			open = append(open, here, there)
		}
		if _, err := managers[1].Connect(t.Context(), "w1", "api"); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "256 connections") {
			t.Errorf("one connection too many: %v", err)
		}
		for _, c := range open {
			c.Close()
		}
		synctest.Wait()
		here, there := connected(t, managers[1], accepted)
		here.Close()
		there.Close()
	})
}

func TestAWorkerReachesOnlyThePeerHandlerOfAnother(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("w1", worker)
		w.addNode("w2", worker)
		w.lead(w.manager("m1"))
		from, to := w.node("w1", worker, "m1:2377").client, w.node("w2", worker, "m1:2377").client
		to.Accept["api"] = func(net.Conn) { t.Error("a worker has reached the API of another") }
		to.Accept[KindPeer] = func(c net.Conn) { _, _ = io.WriteString(c, "w2") }
		settle(time.Second)
		var conn net.Conn
		for range maxRelays {
			var err error
			if conn, err = connectThrough(t.Context(), from.bulk, "m1:2377", "Relay", &watchRequest{NodeID: "w2", Kind: "api"}); err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_ = conn.SetReadDeadline(time.Now().Add(time.Second))
			if _, err := io.ReadFull(conn, make([]byte, 2)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := from.Relay(t.Context(), "w2"); !errdefs.IsUnavailable(err) {
			t.Errorf("one connection too many: %v", err)
		}
		conn.Close()
		settle(time.Second)
		conn, err := from.Relay(t.Context(), "w2")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	})
}
