package gossip

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sys/unix"
)

// node runs a node on 127.0.0.x until the returned function is called.
func node(t *testing.T, id string, addr netip.Addr, key []byte, peers ...netip.Addr) (*Gossip, func()) {
	t.Helper()
	g := New(Config{NodeID: id, Addr: addr, Port: 17946, Log: slog.New(slog.DiscardHandler),
		Peers: func() []netip.Addr { return peers }})
	return g, run(t, g, key)
}

// run runs a node's gossip until the returned function is called.
func run(t *testing.T, g *Gossip, key []byte, others ...[]byte) func() {
	t.Helper()
	if err := g.Use(key, others...); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- g.Run(ctx) }()
	stopped := false
	stop := func() {
		if !stopped {
			stopped = true
			cancel()
			if err := <-done; err != nil {
				t.Errorf("%s: %v", g.cfg.NodeID, err)
			}
		}
	}
	t.Cleanup(stop)
	return stop
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); {
		if ok() {
			return
		}
		<-time.After(20 * time.Millisecond)
	}
	t.Fatalf("not within 20 s: %s", what)
}

func TestDeadAndBack(t *testing.T) {
	key := make([]byte, 32)
	a, b := netip.MustParseAddr("127.46.0.1"), netip.MustParseAddr("127.46.0.2")
	ga, _ := node(t, "a", a, key)
	watch, end := ga.Watch()
	defer end()
	_, stop := node(t, "b", b, key, a)
	eventually(t, "a hears of b", func() bool { return slices.Equal(ga.Alive(), []string{"a", "b"}) })
	stop()
	eventually(t, "b was lost", func() bool { return slices.Equal(ga.Dead(), []string{"b"}) })
	select {
	case <-watch:
	default:
		t.Error("the change was not signalled")
	}
	node(t, "b", b, key, a)
	eventually(t, "b came back", func() bool { return len(ga.Dead()) == 0 })
}

// TestTheKeyChanges: at each step of a change of the key, nodes before and after the step
// understand each other. At the end, nodes with only the old key are ignored.
func TestTheKeyChanges(t *testing.T) {
	old, next := bytes.Repeat([]byte{3}, 32), bytes.Repeat([]byte{4}, 32)
	a, b := netip.MustParseAddr("127.46.1.1"), netip.MustParseAddr("127.46.1.2")
	ga, _ := node(t, "a", a, old)
	steps := [][][]byte{{old}, {old, next}, {next, old}, {next}}
	for i, keys := range steps[1:] {
		if err := ga.Use(keys[0], keys[1:]...); err != nil {
			t.Fatal(err)
		}
		late := New(Config{NodeID: "b", Addr: b, Port: 17946, Log: slog.New(slog.DiscardHandler), Peers: func() []netip.Addr { return []netip.Addr{a} }})
		stop := run(t, late, steps[i][0], steps[i][1:]...)
		eventually(t, "they hear each other", func() bool { return len(ga.Alive()) == 2 && len(late.Alive()) == 2 })
		stop()
		eventually(t, "it is gone", func() bool { return len(ga.Alive()) == 1 })
	}
	gc, _ := node(t, "c", netip.MustParseAddr("127.46.1.3"), old, a)
	eventually(t, "the node with the old key runs", func() bool { return len(gc.Alive()) > 0 })
	gd, _ := node(t, "d", netip.MustParseAddr("127.46.1.4"), next, a)
	eventually(t, "a newcomer with the key is heard", func() bool { return len(gd.Alive()) == 2 })
	if len(gc.Alive()) != 1 {
		t.Errorf("a node with the old key sees the members %v", gc.Alive())
	}
}

func TestHostAnswers(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if !HostAnswers(ctx, netip.MustParseAddr("127.46.0.9"), 1) {
		t.Error("HostAnswers = false for a host that refuses the connection, want true")
	}
	gone, cancel2 := context.WithCancel(t.Context())
	cancel2()
	if addr, port := silentHost(t); !HostAnswers(gone, addr, port) {
		t.Error("HostAnswers = false after its context was cancelled, want true")
	}
}

// silentHost returns an address that does not answer: a listener whose backlog is full after a few
// connections.
func silentHost(t *testing.T) (netip.Addr, uint16) {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	addr := netip.MustParseAddr("127.46.0.8")
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: addr.As4()}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	at, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return addr, uint16(at.(*unix.SockaddrInet4).Port)
}

// TestHostThatIsSilent checks that a silent host is given up after half a second in which this host was
// not suspended, even if the caller has no deadline.
func TestHostThatIsSilent(t *testing.T) {
	addr, port := silentHost(t)
	synctest.Test(t, func(t *testing.T) { // no check is late
		for range 100 {
			began := time.Now()
			if HostAnswers(t.Context(), addr, port) {
				continue // the connection stays in the queue
			}
			if took := time.Since(began); took != timelyChecks*checkInterval {
				t.Errorf("HostAnswers took %v, want timelyChecks*checkInterval", took)
			}
			return
		}
		t.Fatal("the listen queue never fills")
	})
}

// TestHostsWithoutTheKeyCannotJoin: a host without the key does not become a member, whether it sends in clear or
// with another key, and it cannot read names.
func TestHostsWithoutTheKeyCannotJoin(t *testing.T) {
	key, other := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	a, b, c, d := netip.MustParseAddr("127.46.0.1"), netip.MustParseAddr("127.46.0.2"), netip.MustParseAddr("127.46.0.3"), netip.MustParseAddr("127.46.0.4")
	wire := &tap{}
	ga := New(Config{NodeID: "secret-a", Addr: a, Port: 17946, Log: slog.New(slog.DiscardHandler), Peers: func() []netip.Addr { return nil }})
	ga.cfg.Transport = func(func(net.Conn)) memberlist.Transport { return wire.over(t, a) }
	run(t, ga, key)
	gc, _ := node(t, "secret-c", c, other, a)
	clear := memberlist.DefaultLANConfig()
	clear.Name, clear.BindAddr, clear.BindPort, clear.AdvertisePort = "secret-d", d.String(), 17946, 17946
	clear.Logger = log.New(io.Discard, "", 0)
	md, err := memberlist.Create(clear)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = md.Shutdown() })
	if _, err := md.Join([]string{netip.AddrPortFrom(a, 17946).String()}); err == nil {
		t.Error("a host without encryption joined")
	}
	node(t, "secret-b", b, key, a)
	eventually(t, "a hears of b", func() bool { return slices.Equal(ga.Alive(), []string{"secret-a", "secret-b"}) })
	eventually(t, "packets", func() bool { return wire.len() > 10 })
	for who, alive := range map[string][]string{"a": ga.Alive(), "c": gc.Alive()} {
		if slices.Contains(alive, "secret-d") || slices.Contains(alive, "secret-a") && slices.Contains(alive, "secret-c") {
			t.Errorf("%s took %v for members", who, alive)
		}
	}
	if md.NumMembers() != 1 {
		t.Errorf("a host without encryption sees %d members, want only itself", md.NumMembers())
	}
	if wire.holds("secret-") {
		t.Error("names are on the wire in clear")
	}
}

// tap keeps what a node sends.
type tap struct {
	memberlist.NodeAwareTransport
	mu   sync.Mutex
	sent [][]byte
}

func (w *tap) over(t *testing.T, addr netip.Addr) *tap {
	t.Helper()
	real, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{addr.String()}, BindPort: 17946, Logger: log.New(io.Discard, "", 0),
	})
	if err != nil {
		t.Fatal(err)
	}
	w.NodeAwareTransport = real
	return w
}

func (w *tap) note(b []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sent = append(w.sent, bytes.Clone(b))
}

func (w *tap) len() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.sent)
}

func (w *tap) holds(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.sent, func(b []byte) bool { return bytes.Contains(b, []byte(text)) })
}

func (w *tap) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	w.note(b)
	return w.NodeAwareTransport.WriteToAddress(b, addr)
}

func TestKeyLength(t *testing.T) {
	if err := New(Config{}).Use([]byte("short")); err == nil {
		t.Error("a short key was taken")
	}
}

func TestAllRetiredKeysAreDropped(t *testing.T) {
	key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }
	g := New(Config{})
	if err := errors.Join(g.Use(key(1), key(2)), g.Use(key(3), key(4))); err != nil {
		t.Fatal(err)
	}
	if got := g.ring.GetKeys(); !slices.EqualFunc(got, [][]byte{key(3), key(4)}, bytes.Equal) {
		t.Errorf("the keys are %x, want only the two new ones", got)
	}
}

// TestShutdownWithPendingStreams: Shutdown returns although nothing reads the streams.
func TestShutdownWithPendingStreams(t *testing.T) {
	tr, err := newTransport("127.46.9.3", 17946, nil, log.New(io.Discard, "", 0))
	if err != nil {
		t.Fatal(err)
	}
	for range 30 {
		c, err := net.Dial("tcp", "127.46.9.3:17946")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	if err := errors.Join(tr.Shutdown(), tr.Shutdown()); err != nil {
		t.Error(err)
	}
}

// TestHostsWithoutTheKeyAreLimited: a host without the key can only hold a few connections and
// little memory.
func TestHostsWithoutTheKeyAreLimited(t *testing.T) {
	key := make([]byte, 32)
	a, b := netip.MustParseAddr("127.46.9.1"), netip.MustParseAddr("127.46.9.2")
	node(t, "a", a, key)
	var held []net.Conn
	eventually(t, "many silent connections", func() bool {
		c, err := net.Dial("tcp", netip.AddrPortFrom(a, 17946).String())
		for err == nil && len(held) < 20*maxStreams {
			t.Cleanup(func() { c.Close() })
			held = append(held, c)
			c, err = net.Dial("tcp", netip.AddrPortFrom(a, 17946).String())
		}
		return err == nil && c.Close() == nil
	})
	gb, _ := node(t, "b", b, key, a)
	eventually(t, "b hears of a", func() bool { return len(gb.Alive()) == 2 })
	eventually(t, "silent connections are closed", func() bool {
		for _, c := range held {
			c.SetReadDeadline(time.Now().Add(time.Millisecond))
			if _, err := c.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
				return false
			}
		}
		return true
	})
}
