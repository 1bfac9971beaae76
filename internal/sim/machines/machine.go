package machines

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/sim/containers"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// machine is a simulated host.
type machine struct {
	fleet       *Fleet
	name, dir   string
	ip          netip.Addr
	labels      map[string]string // of its engine
	log         *slog.Logger
	engine      *containers.Engine
	daemon      *daemon      // nil while the machine is off
	diskPercent atomic.Int64 // see Fleet.FillDisk
}

// diskUse describes the disk of the volumes, which has 100 GB.
func (m *machine) diskUse() (used, free int64) {
	used = m.diskPercent.Load() * 1e9
	return used, 100e9 - used
}

// newMachine creates a machine and starts it.
func newMachine(f *Fleet, name string, labels map[string]string) *machine {
	m := &machine{fleet: f, name: name, dir: filepath.Join(f.Root, name), ip: f.freeAddress(), labels: labels}
	f.must(os.MkdirAll(m.path("data"), 0o700))
	file, err := os.Create(m.path("daemon.log"))
	f.must(err)
	f.t.Cleanup(func() { file.Close() })
	m.log = slog.New(slog.NewTextHandler(file, nil))

	e, board := &containers.Engine{Events: eventbus.New(), Images: containers.Images{Files: f.Root + "/.files"}}, health.New(m.log)
	e.Hostname, e.Addr, e.LAN = name, m.ip, f.lan
	e.Feed, e.Handlers = f.newPort(m.ip), &f.handlers
	e.Records, err = record.Open(m.dir, board, m.log)
	f.must(err)
	e.Volumes, err = volume.New(volume.Config{
		Root: m.path("volumes"), Holders: e.Records.UsersOfVolume, Publish: e.Events.Publish, Health: board, Log: m.log,
	})
	f.must(err)
	m.engine = e
	m.start()
	return m
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *machine) start() {
	if m.daemon == nil {
		m.fleet.lan.Move(mainPartition, m.ip)
		m.daemon = startDaemon(m)
		synctest.Wait()
	}
}

// restartDaemon restarts the daemon, while the containers keep running.
func (m *machine) restartDaemon() {
	m.stopDaemon()
	m.fleet.lan.Stopped(m.ip)
	synctest.Wait()
	m.daemon = startDaemon(m)
	synctest.Wait()
}

func (m *machine) stopDaemon() {
	if err := m.daemon.stop(); err != nil {
		m.fleet.t.Errorf("the daemon of %s: %v", m.name, err)
	}
	m.daemon = nil
}

// stop shuts the machine down.
func (m *machine) stop() {
	if m.daemon != nil {
		m.daemon.node.Halt(context.Background())
		m.powerOff(true /* orderly */)
	}
}

// kill cuts the power. What the daemon writes while it ends does not stay on the disk.
func (m *machine) kill() {
	if m.daemon == nil {
		return
	}
	m.fleet.lan.Isolate(m.ip)
	synctest.Wait() // no writes during the copy
	m.fleet.must(os.CopyFS(m.path("copy"), os.DirFS(m.path("data"))))
	m.fleet.must(os.Chtimes(m.path("copy/uptime.json"), time.Time{}, time.Now())) // the copy got the real time, not the fake clock's
	m.powerOff(false /* orderly */)
	m.fleet.must(errors.Join(os.RemoveAll(m.path("data")), os.Rename(m.path("copy"), m.path("data"))))
}

// powerOff stops the daemon and the containers, and disconnects the machine. If orderly is set, the containers count as
// stopped by a shutdown, and otherwise as lost in a power cut.
func (m *machine) powerOff(orderly bool) {
	m.stopDaemon()
	m.engine.PowerOff(orderly)
	m.fleet.lan.Stopped(m.ip)
	synctest.Wait()
	m.fleet.lan.Isolate(m.ip)
	m.fleet.must(os.RemoveAll(m.path("run")))
}
