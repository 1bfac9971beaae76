package clusterport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/pki"
)

// connBuffer is the size of a connection's read buffer.
const connBuffer = 4 << 10

// Flow-control windows for data that managers send. Without fixed ones, gRPC measures the connection with a
// ping after nearly every message. Other nodes start with gRPC's small windows, which limit a manager's memory.
const (
	streamWindow = 1 << 20
	connWindow   = 16 << 20
)

// Service handles the calls in a table and refuses all others.
type Service struct {
	rows  map[string]*Call
	codec *Codec
	id    *pki.Identity
	role  RoleOf
	log   *slog.Logger
	paces inbound.RateLimiter

	mu   sync.Mutex
	open map[string]int // open calls of each node
}

// RoleOf returns the current role of a peer, which may differ from the one in its certificate. It
// returns errdefs.ErrPermissionDenied for a node that was removed.
type RoleOf func(pki.Peer) (swarm.NodeRole, error)

// ErrUnlisted is the error of RoleOf for a node that the state does not have, not even as a removed one. Its text
// follows the name of the node.
var ErrUnlisted = errs.Deniedf("is not of this swarm (any more)")

// NewService returns a Service for a table.
func NewService(table []*Call, cd *Codec, id *pki.Identity, role RoleOf, log *slog.Logger) *Service {
	return &Service{rows: rowsOf(table), codec: cd, id: id, role: role, log: log, open: map[string]int{}}
}

// Run handles the connections of p until ctx ends. Each access level has a gRPC server of its own,
// because the size limit of messages must be known before they are read.
func (s *Service) Run(ctx context.Context, p *Port) error {
	g, ctx := errgroup.WithContext(ctx)
	for access := range accessLevels {
		g.Go(func() error { return s.serve(ctx, access, p.calls[access]) })
	}
	return g.Wait()
}

// serve handles the connections of one access level.
func (s *Service) serve(ctx context.Context, access Access, lis net.Listener) error {
	options := []grpc.ServerOption{
		grpc.ForceServerCodecV2(s.codec),
		grpc.Creds(completedTLS{credentials.NewTLS(s.id.ServerTLS())}),
		grpc.InTapHandle(s.admitCall),
		grpc.MaxRecvMsgSize(largest(s.rows, access)),
		grpc.MaxHeaderListSize(MaxHeaders),
		grpc.ConnectionTimeout(HandshakeTimeout),
		grpc.MaxConcurrentStreams(maxOpen[access]),
		// Most sessions are idle, and the default buffers of 32 KB would take a third of a
		// manager's memory.
		grpc.ReadBufferSize(connBuffer), grpc.WriteBufferSize(2 * connBuffer),
		grpc.NumStreamWorkers(workers[access]),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
	}
	if access == Managers {
		options = append(options, grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow))
	}
	g := grpc.NewServer(options...)
	g.RegisterService(s.describe(), s)
	stop := context.AfterFunc(ctx, g.Stop)
	defer stop()
	err := g.Serve(lis)
	g.Stop()
	if ctx.Err() != nil || errors.Is(err, net.ErrClosed) || errors.Is(err, grpc.ErrServerStopped) {
		return nil
	}
	return err
}

// recovering runs a handler and returns a panic as an error. gRPC would let the panic end the daemon,
// and clients would then send the same call to the next manager.
func recovering[Rep any](s *Service, name string, f func() (Rep, error)) (rep Rep, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("panic in a call from another node", "call", name, "err", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("%s caused an internal error in the manager; see its log: %v", name, p)
		}
	}()
	return f()
}

// callByName returns the call with a full gRPC name, or nil.
func (s *Service) callByName(full string) *Call {
	name, ok := strings.CutPrefix(full, "/"+serviceName+"/")
	if !ok {
		return nil
	}
	return s.rows[name]
}
