// Package hosts runs a swarm of whole hosts in memory: the real membership, Raft log, dispatch,
// gossip and agent, with simulated networks and containers and a fake clock. The tests of sim run
// it in a testing/synctest bubble, where hours take seconds. No program imports this package.
package hosts

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/agent/agenttest"
	"github.com/skep-dev/skep/internal/sim/lan"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/testenv"
)

// Image is an image that every host has.
const Image = "busybox:1"

// Host is a virtual host. Its containers survive a restart of the daemon, but not a power cut.
type Host struct {
	*membership.Node
	Containers *agenttest.Runtime

	t        testing.TB
	lan      *lan.LAN
	name     string
	ip       netip.Addr
	dir      string
	off      bool
	full     atomic.Bool // its disk is full
	monitor  *monitor
	firmware firmware
	stop     context.CancelFunc
	done     chan error
}

// newHost creates the host with the number n, which determines its name and address, and starts its daemon.
func newHost(t testing.TB, lan *lan.LAN, mon *monitor, n int) *Host {
	ip := netip.AddrFrom4([4]byte{10, 9, 0, byte(n)})
	h := &Host{
		t: t, lan: lan, name: fmt.Sprintf("host%d", n), ip: ip, dir: testenv.MemoryDir(t), Containers: agenttest.New(Image),
		monitor: mon,
	}
	disks.Store(h.dir, h)
	t.Cleanup(func() { disks.Delete(h.dir) })
	h.Start()
	return h
}

// disks has the hosts by the directories that are their disks. The hook for failing file operations
// is global, so it needs the hosts of all simulations that run at the same time.
var disks sync.Map

// installDiskFaults installs the global hook that fails file operations with ENOSPC on hosts whose disk is full.
var installDiskFaults = sync.OnceFunc(func() {
	faultfs.Fail(func(op, path string) error {
		var err error
		disks.Range(func(dir, h any) bool {
			if h.(*Host).full.Load() && op != "remove" && strings.HasPrefix(path, dir.(string)) {
				err = fmt.Errorf("%s %s: %w", op, path, syscall.ENOSPC)
			}
			return err == nil
		})
		return err
	})
})

// firmware implements membership.Rebooter. It only records the order, which a test carries out.
type firmware struct {
	boots   atomic.Int64
	ordered atomic.Bool
	refusal atomic.Pointer[error]
}

func (f *firmware) Boot() cluster.Boot { return cluster.Boot{ID: fmt.Sprint(f.boots.Load())} }

func (f *firmware) Reboot(context.Context) error {
	if err := f.refusal.Load(); err != nil {
		return *err
	}
	f.ordered.Store(true)
	return nil
}

// Start starts the daemon.
func (h *Host) Start() {
	log := h.monitor.log(h.name)
	desc := api.NodeDescription{Hostname: h.name, Platform: api.Platform{OS: "linux", Architecture: "x86_64"},
		Resources: api.Resources{NanoCPUs: 4e9, MemoryBytes: 8 << 30}, Engine: api.EngineDescription{EngineVersion: "sim"}}
	describe := func() api.NodeDescription { return desc }
	h.Node = membership.New(h.lan.Attach(h.ip, membership.Config{
		Dir: filepath.Join(h.dir, "swarm"), Describe: describe, Rebooter: &h.firmware, Health: health.New(log), Log: log,
		NewAgent: func(id string) membership.Agent {
			return recordingAgent{id, h.monitor, agent.New(agent.Config{
				Dir: filepath.Join(h.dir, "agent"), RunDir: filepath.Join(h.dir, "run"), NodeID: id, Describe: describe,
				Runtime: h.Containers, Network: &agenttest.Network{}, Log: log,
			})}
		},
	}))
	ctx, stop := context.WithCancel(context.Background())
	h.stop, h.done = stop, make(chan error, 1)
	node, done := h.Node, h.done
	go func() { done <- node.Run(ctx) }()
	go h.monitor.watch(ctx, node) // ends with ctx
}

// Stop stops the daemon. Its containers keep running.
func (h *Host) Stop() {
	h.stop()
	if err := <-h.done; err != nil {
		h.t.Errorf("%s: %v", h.name, err)
	}
	h.lan.Stopped(h.ip)
}

// Cut simulates a power cut: the host is disconnected, its containers are lost, and later writes of
// its daemon do not reach the disk.
func (h *Host) Cut() {
	h.lan.Isolate(h.ip)
	synctest.Wait() // no writes during the copy
	disk := os.DirFS(h.dir)
	copied := testenv.MemoryDir(h.t)
	if err := os.CopyFS(copied, disk); err != nil {
		h.t.Fatal(err)
	}
	h.Stop()
	if err := errors.Join(os.RemoveAll(h.dir), os.Rename(copied, h.dir)); err != nil {
		h.t.Fatal(err)
	}
	h.off, h.Containers = true, agenttest.New(Image)
}

// Power starts the host again.
func (h *Host) Power() {
	h.lan.Move(0, h.ip) // back to the main partition
	h.off = false
	h.firmware.boots.Add(1)
	h.Start()
}

// Until waits for a condition.
func Until(t testing.TB, within time.Duration, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(within); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s", within, what)
		}
	}
}

// Swarm has the hosts of one swarm. The first ones are managers.
type Swarm struct {
	Hosts   []*Host
	LAN     *lan.LAN
	t       testing.TB
	monitor *monitor
}

// New creates a swarm.
func New(t testing.TB, managers, workers int) *Swarm {
	t.Helper()
	installDiskFaults()
	s := &Swarm{LAN: lan.New(), t: t, monitor: newMonitor(t)}
	for i := range managers + workers {
		h := newHost(t, s.LAN, s.monitor, i+1)
		s.Hosts = append(s.Hosts, h)
		if i == 0 {
			if _, err := h.Init(t.Context(), api.InitRequest{ListenAddr: h.ip.String() + ":2377", AdvertiseAddr: h.ip.String()}); err != nil {
				t.Fatal(err)
			}
			continue
		}
		role := api.NodeRoleWorker
		if i < managers {
			role = api.NodeRoleManager
		}
		s.join(h, role)
	}
	return s
}

// join lets a host join the swarm.
func (s *Swarm) join(h *Host, role api.NodeRole) {
	s.t.Helper()
	Until(s.t, 2*time.Minute, h.name+" joins", func() bool { return s.tryJoin(s.t.Context(), s.API(), h, role) == nil })
}

// tryJoin is join without retries.
func (s *Swarm) tryJoin(ctx context.Context, c *control.API, h *Host, role api.NodeRole) error {
	sw, err := c.Swarm.Get(ctx)
	if err != nil || h.NodeID() != "" { // a host has a node id if an earlier try has succeeded
		return err
	}
	req := api.JoinRequest{ListenAddr: h.ip.String() + ":2377", JoinToken: sw.JoinTokens.Worker}
	if role == api.NodeRoleManager {
		req.JoinToken = sw.JoinTokens.Manager
	}
	for _, m := range s.Hosts {
		if m == h || m.off {
			continue
		}
		if _, err := m.Control(); err == nil {
			req.RemoteAddrs = append(req.RemoteAddrs, m.ip.String()+":2377")
		}
	}
	return h.Join(ctx, req)
}

// Close stops all daemons and reports violated rules.
func (s *Swarm) Close() {
	for _, h := range s.Hosts {
		if !h.off {
			h.Stop()
		}
	}
	time.Sleep(time.Minute) // memberlist does not wait for its last probes
	s.monitor.checkFinal()
}

// API returns the API of a manager that responds.
func (s *Swarm) API() *control.API {
	var c *control.API
	Until(s.t, time.Minute, "a manager that answers", func() bool {
		for _, h := range s.Hosts {
			if h.off {
				continue
			}
			api, err := h.Control()
			if err != nil {
				continue
			}
			if _, err := api.Swarm.Get(s.t.Context()); err == nil {
				c = api
				return true
			}
		}
		return false
	})
	return c
}
