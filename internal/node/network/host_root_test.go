//go:build root

package network

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/testenv"
)

// testHost is a host, simulated by a network namespace. A second one simulates the network outside.
type testHost struct {
	*Manager
	t          *testing.T
	dir        string
	addr       netip.Addr
	ns         string // of the host
	outside    string
	bridge     string // Config.Bridge
	bus        string // Config.Bus; this machine's own firewalld is left alone
	swarm      Swarm
	noRules    bool
	tune       func(*Config)
	noDataAddr bool // the address for overlay traffic is not configured
	board      *health.Board
	stop       func()
}

// warnings returns the host's warnings in info.
func (h *testHost) warnings() []string {
	h.LookAtFirewall()
	return h.board.Warnings()
}

const (
	hostAddr    = "10.99.0.1"
	outsideAddr = "10.99.0.2"

	hostAddr6    = "fd99::1"
	outsideAddr6 = "fd99::2"
)

// newOutside creates the network outside, with a bridge to which hosts are connected.
func newOutside(t *testing.T) string {
	t.Helper()
	testenv.NeedRoot(t)
	world := testNS(t, t.TempDir())
	must(t, namespace.DoAt(world, func(ns netns.NsHandle) error {
		l, err := link.On(ns, link.Mark{})
		if err != nil {
			return err
		}
		_, err = l.Bridge(bridgeAt("world", outsideAddr+"/24", outsideAddr6+"/64").Bridge())
		return err
	}))
	return world
}

func newTestHost(t *testing.T) *testHost {
	t.Helper()
	return newHostIn(t, newOutside(t), hostAddr)
}

// newHostIn creates a host with an address in that network and starts its daemon.
func newHostIn(t *testing.T, world, addr string) *testHost {
	t.Helper()
	dir := t.TempDir()
	h := &testHost{t: t, dir: dir, bus: "unix:path=" + dir + "/bus", addr: netip.MustParseAddr(addr), ns: testNS(t, dir), outside: world}
	must(t, namespace.DoAt(world, func(ns netns.NsHandle) error {
		l, err := link.On(ns, link.Mark{})
		if err != nil {
			return err
		}
		return namespace.DoAt(h.ns, func(inner netns.NsHandle) error {
			last := h.addr.As4()[3]
			return attachBridge(l, &hostnet.Network{Link: "world", MTU: 1500, ICC: true}, &endpoint{IfName: "up0", HostLink: "h" + h.addr.String()[len("10.99.0."):],
				Endpoint: Endpoint{MAC: fmt.Sprintf("02:99:00:00:00:%02x", last), Addr: netip.PrefixFrom(h.addr, 24),
					Addr6: netip.MustParsePrefix(fmt.Sprintf("fd99::%x/64", last))}}, inner,
				[]netip.Addr{netip.MustParseAddr(outsideAddr), netip.MustParseAddr(outsideAddr6)})
		})
	}))
	must(t, os.WriteFile(filepath.Join(dir, "resolv.conf"), []byte("nameserver "+outsideAddr+"\nsearch example.org\n"), 0o644))
	h.start()
	t.Cleanup(func() { h.stop() })
	return h
}

// start starts a daemon on the host. stop leaves everything else as it is.
func (h *testHost) start() {
	h.t.Helper()
	must(h.t, h.open())
	h.run()
}

func (h *testHost) open() error {
	return namespace.DoAt(h.ns, func(netns.NsHandle) (err error) {
		cfg := h.config()
		h.board = health.New(cfg.Log)
		cfg.Health = h.board
		h.Manager, err = New(cfg)
		return err
	})
}

func (h *testHost) run() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	m := h.Manager
	go func() { ended <- m.Run(ctx) }()
	h.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			h.t.Errorf("Run: %v", err)
		}
		h.stop = func() {}
	}
}

func (h *testHost) config() Config {
	cfg := Config{Dir: h.dir + "/state", ExecDir: h.dir + "/run", ResolvConf: h.dir + "/resolv.conf",
		Bridge: h.bridge, Bus: h.bus, NoRules: h.noRules, Swarm: h.swarm, Prepared: 1, DataAddr: h.vtep, Log: slog.New(slog.NewTextHandler(testWriter{h.t}, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	if h.tune != nil {
		h.tune(&cfg)
	}
	return cfg
}

func (h *testHost) vtep() netip.Addr {
	if h.noDataAddr {
		return netip.Addr{}
	}
	return h.addr
}

type testWriter struct{ t *testing.T }

func (w testWriter) Write(p []byte) (int, error) {
	w.t.Logf("%s", strings.TrimSpace(string(p)))
	return len(p), nil
}

func testNS(t *testing.T, dir string) string {
	t.Helper()
	path, err := namespace.Make(dir)
	must(t, err)
	t.Cleanup(func() {
		if err := namespace.Remove(path); err != nil {
			t.Error(err)
		}
	})
	return path
}

// join creates a container's sandbox and deletes it after the test.
func (h *testHost) join(name string, ports map[string]string, nets ...string) *Sandbox {
	h.t.Helper()
	req := h.request(name, ports, nets...)
	sb, err := h.Join(context.Background(), req)
	must(h.t, err)
	h.t.Cleanup(func() { must(h.t, h.Leave(context.Background(), req.ContainerID)) })
	return sb
}

func (h *testHost) request(name string, ports map[string]string, nets ...string) SandboxRequest {
	req := SandboxRequest{Guarded: true, ContainerID: containerID(name), ContainerName: name, Hostname: "h-" + name, Dir: h.t.TempDir(), Ports: portsOf(h.t, ports)}
	for _, n := range nets {
		req.Endpoints = append(req.Endpoints, EndpointRequest{Network: n})
	}
	return req
}

// echo starts a server in a namespace that answers with the client's address.
func echo(t *testing.T, ns, proto string, port int) {
	t.Helper()
	at := fmt.Sprintf(":%d", port)
	must(t, namespace.DoAt(ns, func(netns.NsHandle) error {
		if proto == "udp" {
			pc, err := net.ListenPacket("udp", at)
			if err != nil {
				return err
			}
			t.Cleanup(func() { pc.Close() })
			go func() {
				buf := make([]byte, 100)
				for {
					_, from, err := pc.ReadFrom(buf)
					if err != nil {
						return
					}
					pc.WriteTo([]byte(from.String()), from)
				}
			}()
			return nil
		}
		l, err := net.Listen("tcp", at)
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer c.Close()
					for buf := make([]byte, 1); ; {
						if _, err := io.WriteString(c, c.RemoteAddr().String()); err != nil {
							return
						}
						if _, err := c.Read(buf); err != nil {
							return
						}
					}
				}()
			}
		}()
		return nil
	}))
}

// longTimeout limits calls that are expected to succeed, and shortTimeout those that are expected to fail.
const (
	longTimeout  = 10 * time.Second
	shortTimeout = 500 * time.Millisecond
)

// call connects to an echo server from a namespace and returns the address that the server saw.
func call(ns, proto, to string, wait time.Duration) (netip.Addr, error) {
	var seen netip.Addr
	err := namespace.DoAt(ns, func(netns.NsHandle) error {
		c, err := net.DialTimeout(proto, to, wait)
		if err != nil {
			return err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(wait))
		if proto == "udp" {
			if _, err := c.Write([]byte("?")); err != nil {
				return err
			}
		}
		buf := make([]byte, 100)
		n, err := c.Read(buf)
		if err != nil {
			return err
		}
		at, err := netip.ParseAddrPort(string(buf[:n]))
		seen = at.Addr()
		return err
	})
	return seen, err
}

// reaches fails the test unless a call succeeds and comes from the address from, if that is set.
func reaches(t *testing.T, what, ns, proto, to, from string) {
	t.Helper()
	seen, err := call(ns, proto, to, longTimeout)
	if err != nil {
		t.Errorf("%s (%s %s): %v", what, proto, to, err)
	} else if from != "" && seen.String() != from {
		t.Errorf("%s (%s %s): came from %s, want %s", what, proto, to, seen, from)
	}
}

func blocked(t *testing.T, what, ns, proto, to string) {
	t.Helper()
	if seen, err := call(ns, proto, to, shortTimeout); err == nil {
		t.Errorf("%s (%s %s): got through, as %s", what, proto, to, seen)
	}
}
