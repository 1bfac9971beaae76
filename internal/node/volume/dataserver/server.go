// Package dataserver does a node's part of moves, backups and restores, as managers ask through package datacall. It
// decides nothing, and keeps no credentials. It also tells the leader which volumes the node has.
package dataserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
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

	backingUp keylock.Mutex // guards direct, frozenFor and changes of stills; one restic at a time also limits the memory
	stills    still.Copies
	sweeps    sync.WaitGroup
	frozenFor string // the backup for which the still copies are complete
	direct    string // the backup that reads its volumes in place of still copies

	// interrupt cancels the last step of a backup that has held still copies.
	interrupt atomic.Pointer[context.CancelCauseFunc]
}

// New returns a Server. It does no I/O.
func New(cfg Config) *Server {
	viewDir := filepath.Join(cfg.RunDir, "view")
	return &Server{
		Config: cfg, viewDir: viewDir, conns: make(chan net.Conn), stopped: make(chan struct{}), connected: make(chan struct{}, 1),
		refreshes: make(chan chan struct{}), backingUp: keylock.NewMutex(),
		stills: still.Copies{Root: filepath.Join(cfg.VolumeRoot, ".still"), RunDir: filepath.Join(cfg.RunDir, "still"), Point: viewDir},
	}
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
	if err := os.MkdirAll(s.viewDir, 0o700); err != nil {
		s.Log.Error("moves and backups of volumes will fail", "err", err)
	}
	defer s.sweeps.Wait()
	var calls sync.WaitGroup
	defer calls.Wait()
	calls.Go(func() { s.report(ctx, report) })
	calls.Go(func() { volume.Contents{Store: s.Volumes}.WatchCopies(ctx) })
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
	for _, v := range req.Volumes {
		if !cluster.ValidVolumeName(v.Name) || v.Original != "" && !cluster.ValidVolumeName(v.Original) {
			return reply, errs.Invalidf("%q is no name of a volume", v.Name)
		}
	}
	switch {
	case validID.MatchString(req.Transfer) && len(req.Volumes) > 0:
		reply, err = s.transferStep(ctx, req, out)
	case validID.MatchString(req.Backup) && req.Op == datacall.Dump:
		reply, err = s.dumpStep(ctx, req)
	case req.Op == datacall.Probe:
		reply.Output, err = s.runCommand(ctx, req, nil, io.Discard)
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
