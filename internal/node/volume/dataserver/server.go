// Package dataserver does a node's part of moves, standbys, backups and restores, as managers ask through package datacall. It
// decides nothing, and keeps no credentials. It also tells the leader which volumes the node has.
package dataserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/mirror"
	"github.com/skep-dev/skep/internal/node/volume/still"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// Engine is the part of *engine.Engine that backups use.
type Engine interface {
	Inspect(ctx context.Context, ref string, size bool) (container.InspectResponse, error)
	ExecCreate(ctx context.Context, ref string, req container.ExecCreateRequest) (string, error)
	ExecStart(ctx context.Context, id string, detach bool, size *[2]uint, streams engine.Streams, ready func()) error
	ExecInspect(ctx context.Context, id string) (container.ExecInspectResponse, error)
	Freeze(ctx context.Context, volumes []string, limit time.Duration, do func(context.Context) error) (time.Duration, error)
}

// Config configures a Server.
type Config struct {
	// VolumeRoot is that of Volumes. RunDir is cleared by a reboot.
	VolumeRoot, RunDir string
	Volumes            *volume.Store
	Engine             Engine
	Images             *image.Store
	// Pull gets the image of a task.
	Pull func(ctx context.Context, ref string, auth *registry.AuthConfig, progress image.Progress) error
	// Dial connects to the routes of another node.
	Dial func(ctx context.Context, nodeID, addr string) (net.Conn, error)
	// MakeRoom frees space on the file system of dir, if possible until free bytes are free.
	MakeRoom func(ctx context.Context, dir string, free int64)
	Restic   *restic.Runner
	Log      *slog.Logger
	// Simulated is nil on a host. A simulation, which is not root, describes the disk of the volumes with it.
	Simulated func() (used, free int64)
}

// Server answers the calls of managers.
type Server struct {
	Config
	viewDir string // an empty directory for the mounts of a rootfs.View

	conns     chan net.Conn
	stopped   chan struct{}
	connected chan struct{} // capacity 1
	refreshes chan chan struct{}
	transfers keylock.Keyed // a step of a former leader ends before that of the next one begins
	offers    sync.Map      // of waitingSend, by offer

	stills   still.Copies
	passes   passes
	standbys standbys
	points   points
	// Leases says how long tasks may run without a manager.
	Leases *Leases

	backingUp keylock.Mutex // guards direct, and the holds of stills; one restic at a time also limits the memory
	sweeps    sync.WaitGroup
	direct    string // the backup that reads its volumes in place of snapshots

	// interrupt cancels the last step of a backup that has held snapshots.
	interrupt atomic.Pointer[context.CancelCauseFunc]
}

// New returns a Server. It does no I/O.
func New(cfg Config) *Server {
	viewDir := filepath.Join(cfg.RunDir, "view")
	if cfg.Simulated != nil {
		viewDir = ""
	}

	s := &Server{
		Config: cfg, viewDir: viewDir, conns: make(chan net.Conn), stopped: make(chan struct{}), connected: make(chan struct{}, 1),
		refreshes: make(chan chan struct{}), backingUp: keylock.NewMutex(),
		stills: still.Copies{Root: filepath.Join(cfg.VolumeRoot, ".still"), RunDir: filepath.Join(cfg.RunDir, "still"), Point: viewDir},
		Leases: &Leases{file: filepath.Join(cfg.VolumeRoot, ".leases.json"), dial: cfg.Dial, saving: keylock.NewMutex()},
	}
	s.passes = passes{server: s, freezing: keylock.NewMutex()}
	s.standbys = standbys{server: s, store: mirror.New(filepath.Join(cfg.VolumeRoot, ".standby"), viewDir)}
	s.points = points{server: s, root: filepath.Join(cfg.VolumeRoot, ".points")}

	return s
}

// PeerRoutes returns what other nodes can ask of this one.
func (s *Server) PeerRoutes() []PeerRoute {
	return []PeerRoute{
		{passRoute, s.allowPass, s.servePass},
		{promiseRoute, func(*http.Request, string) error { return nil }, s.standbys.servePromise}, // it checks the node itself
	}
}

// PeerRoute has the fields of peerapi.Route.
type PeerRoute struct {
	Pattern string
	Allow   func(r *http.Request, nodeID string) error
	Serve   func(w http.ResponseWriter, r *http.Request, nodeID string)
}

// StillCopies returns the copies of volumes that backups read.
func (s *Server) StillCopies() *still.Copies { return &s.stills }

// Accept takes a connection of a manager.
func (s *Server) Accept(conn net.Conn) {
	select {
	case s.conns <- conn:
	case <-s.stopped:
		conn.Close()
	}
}

// Run answers calls and reports the volumes until ctx ends.
func (s *Server) Run(ctx context.Context, report Report) error {
	defer close(s.stopped)
	if err := os.MkdirAll(filepath.Join(s.RunDir, "view"), 0o700); err != nil {
		s.Log.Error("moves and backups of volumes will fail", "err", err)
	}
	defer s.sweeps.Wait()
	var calls sync.WaitGroup
	defer calls.Wait()
	calls.Go(func() { s.report(ctx, report) })
	calls.Go(func() { volume.Contents{Store: s.Volumes}.WatchCopies(ctx) })
	calls.Go(func() {
		if err := s.standbys.store.Sweep(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot delete the files of a removed standby", "err", err)
		}
	})
	for {
		select {
		case conn := <-s.conns:
			calls.Go(func() { datacall.Serve(ctx, conn, s.handle) })
		case <-ctx.Done():
			return nil
		}
	}
}

var validID = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

// handle routes a request: a step of a transfer or backup by its id, and any other request by its Op.
func (s *Server) handle(ctx context.Context, req datacall.Request, in io.Reader, out io.Writer) (reply datacall.Reply, err error) {
	if err := checkRequest(req); err != nil {
		return reply, err
	}

	switch {
	case req.Op == datacall.Snapshot && len(req.Standbys) > 0:
		reply, err = s.passes.snapshot(ctx, req)
	case req.Op == datacall.Offer && len(req.Standbys) > 0:
		reply, err = s.passes.offer(ctx, req, out)
	case req.Op == datacall.Mirror && len(req.Standbys) > 0:
		reply, err = s.standbys.receive(ctx, req)
	case req.Op == datacall.Confirm:
		err = s.standbys.store.Confirm(req.Standbys)
	case req.Op == datacall.Claim:
		err = s.standbys.store.Claim(ctx, req.Standbys, req.Automatic)
	case req.Op == datacall.Retire:
		err = s.standbys.retire(ctx, req)
	case req.Op == datacall.Inventory:
		reply.Standbys, err = s.standbys.store.List()
		reply.Points = s.points.list()
	case req.Op == datacall.SavePoint && req.Backup != "":
		reply, err = s.points.save(ctx, req)
	case req.Op == datacall.DropPoint && req.Backup != "":
		err = s.points.drop(req.Backup)
	case validID.MatchString(req.Transfer) && len(req.Volumes) > 0:
		reply, err = s.transferStep(ctx, req, out)
	case validID.MatchString(req.Backup) && req.Op == datacall.Dump:
		reply, err = s.dumpStep(ctx, req)
	case req.Op == datacall.Probe:
		reply.Output, err = s.runCommand(ctx, req, nil, io.Discard)
	case req.Op == datacall.Checksum:
		reply.Sum, err = s.checksum(ctx, req)
	case req.Op == datacall.Verify:
		err = s.Restic.Open(req.Repository).Dump(ctx, req.Snapshot, datacall.DumpFile, io.Discard)
	case req.Op == datacall.Load:
		reply.Output, err = s.loadDump(ctx, req)
	case validID.MatchString(req.Backup):
		reply, err = s.backupStep(ctx, req)
	case req.Op == datacall.Sizes:
		reply.Sizes, err = s.sizes(ctx, req.Volumes)
	case req.Op == datacall.Measure:
		reply.Size, err = s.measure(ctx, req.Volumes)
	case req.Op == datacall.Remove && len(req.Volumes) == 1:
		err = s.keeper().Remove(ctx, req.Volumes[0].Name, req.Named)
	case req.Op == datacall.Mark && len(req.Volumes) == 1:
		err = s.keeper().Mark(ctx, req.Volumes[0].Name, req.Copy, req.Volumes[0].ID, req.Keep, req.Named)
	case req.Op == datacall.Find:
		err = restic.Find(req.Repository)
	default:
		reply, err = s.imageStep(ctx, req, in, out)
	}
	reply.Code, reply.PeerLost = restic.Code(err), errors.Is(err, errPeerLost)
	return reply, err
}

// checkRequest returns an error unless the names and ids of a request can be the names of files.
func checkRequest(req datacall.Request) error {
	volumes, ids := slices.Clone(req.Volumes), slices.Collect(maps.Values(req.Bases))
	for _, x := range req.Standbys {
		volumes, ids = append(volumes, x.TransferVolume), append(ids, x.Snapshot, x.Copy)
	}

	for _, v := range volumes {
		if !cluster.ValidVolumeName(v.Name) || v.Original != "" && !cluster.ValidVolumeName(v.Original) {
			return errs.Invalidf("%q is no name of a volume", v.Name)
		}
	}
	for _, id := range append(ids, req.Backup) {
		if id != "" && !validID.MatchString(id) {
			return errs.Invalidf("%.100q is no valid id", id)
		}
	}

	return nil
}

func namesOf(volumes []cluster.TransferVolume) []string {
	return (&cluster.Transfer{Volumes: volumes}).Names()
}

func unknown(op datacall.Op) error {
	return fmt.Errorf("unknown request %q", op)
}

func (s *Server) sizes(ctx context.Context, volumes []cluster.TransferVolume) (map[string]int64, error) {
	sizes := map[string]int64{}
	for _, v := range volumes {
		if data, err := s.Volumes.Data(v.Name); err == nil && ctx.Err() == nil {
			sizes[v.Name] = faultfs.TreeSize(data.Path)
		}
	}
	return sizes, ctx.Err()
}
