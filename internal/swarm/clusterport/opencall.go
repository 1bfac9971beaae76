package clusterport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/pki"
)

// Caller is the other end of a connection according to its handshake. Without a certificate, Peer
// is zero.
type Caller struct {
	pki.Peer
	Addr string // remote address, host:port
	host string // remote address without the port
}

// limitKey returns the key for rate limits.
func (g Caller) limitKey() string {
	if g.Zero() {
		return g.host
	}
	return g.NodeID
}

// callerInfo passes the caller from the handshake to the handlers.
type callerInfo struct {
	credentials.TLSInfo
	caller Caller
}

// openCall is one call of one caller.
type openCall struct {
	call   *Call
	caller Caller
	expiry *time.Timer // ends the call after Call.Within; a stream's first message stops it
}

type openCallKey struct{}

func openCallOf(ctx context.Context) *openCall { return ctx.Value(openCallKey{}).(*openCall) }

// admitCall checks whether the caller may make a call before its first message is read. It is gRPC's
// tap handler and must not block.
func (s *Service) admitCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	c := s.callByName(info.FullMethodName)
	if c == nil {
		return ctx, status.Errorf(codes.Unimplemented, "there is no call %.100q", info.FullMethodName)
	}
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ctx, status.Error(codes.PermissionDenied, "the call has no connection")
	}
	from, ok := p.AuthInfo.(callerInfo)
	if !ok {
		return ctx, status.Error(codes.PermissionDenied, "the call comes without TLS")
	}
	if err := s.checkAccess(c, from.caller, time.Now()); err != nil {
		return ctx, grpcError(err)
	}
	if !s.count(from.caller, 1) {
		return ctx, status.Errorf(codes.ResourceExhausted, "node %s has more than %d calls open", from.caller.NodeID, maxOpenOfNode)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	v := &openCall{call: c, caller: from.caller}
	v.expiry = time.AfterFunc(c.Within, func() {
		cancel(fmt.Errorf("%s: not within %v: %w", c.Name, c.Within, context.DeadlineExceeded))
	})
	context.AfterFunc(ctx, func() {
		v.expiry.Stop()
		s.count(from.caller, -1)
	})
	return context.WithValue(ctx, openCallKey{}, v), nil
}

// count adds n to the open calls of a node. It returns false if there are too many.
func (s *Service) count(g Caller, n int) bool {
	if g.Role != swarm.NodeRoleWorker {
		return true // the limits of connections are enough for other callers
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch total := s.open[g.NodeID] + n; {
	case total > maxOpenOfNode:
		return false
	case total <= 0:
		delete(s.open, g.NodeID)
	default:
		s.open[g.NodeID] = total
	}
	return true
}

// checkAccess returns an error if the caller may not make a call now. A call for managers needs that role both in the
// certificate (g.Role) and in the current state (role).
func (s *Service) checkAccess(c *Call, g Caller, now time.Time) error {
	role := g.Role
	if !g.Zero() {
		if own := s.id.Peer().ClusterID; g.ClusterID != own {
			return errs.Deniedf("node %s is of another swarm", g.NodeID)
		}
		// If the state does not list the node, a call with Unlisted goes on with the role in the certificate.
		if current, err := s.role(g.Peer); err == nil {
			role = current
		} else if !c.Unlisted || !errors.Is(err, ErrUnlisted) {
			return err
		}
	}
	switch {
	case c.Access == AnyHost:
		return nil
	case g.Zero():
		return errs.Deniedf("the call needs a node's certificate")
	case now.After(g.NotAfter):
		return errs.Deniedf("the certificate of node %s ended at %s", g.NodeID, g.NotAfter.UTC().Format(time.RFC3339))
	case c.Access == Managers && (g.Role != swarm.NodeRoleManager || role != swarm.NodeRoleManager):
		return errs.Deniedf("node %s is not a manager", g.NodeID)
	}
	return nil
}

// receive reads a message into m and checks the limits of the call.
func (s *Service) receive(ctx context.Context, v *openCall, m any, dec func(any) error) error {
	in := &limitedMessage{into: m, maxSize: v.call.Message}
	if err := dec(in); err != nil {
		if cause := context.Cause(ctx); cause != nil && ctx.Err() != nil {
			return cause
		}
		if v.call.Do.unary != nil {
			return errs.Invalidf("%s: %v", v.call.Name, err)
		}
		return err
	}
	if in.size > in.maxSize {
		return errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf("%s: a message of %d bytes is larger than %d", v.call.Name, in.size, in.maxSize))
	}
	if err := inbound.Fields(m, v.call.Field, v.call.Count); err != nil {
		return fmt.Errorf("%s: %w", v.call.Name, err)
	}
	return s.paces.Wait(ctx, v.caller.limitKey()+" "+v.call.Name, v.call.Pace, weight(in.size))
}

// limitedMessage decodes a message unless it is too large.
type limitedMessage struct {
	into          any
	size, maxSize int
}

// checkedStream is a stream whose incoming messages are checked against the limits of the call.
type checkedStream struct {
	grpc.ServerStream
	svc      *Service
	openCall *openCall
}

// RecvMsg implements grpc.ServerStream.
func (i *checkedStream) RecvMsg(m any) error {
	err := i.svc.receive(i.Context(), i.openCall, m, i.ServerStream.RecvMsg)
	i.openCall.expiry.Stop()
	return err
}
