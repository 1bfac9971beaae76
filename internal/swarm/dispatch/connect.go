package dispatch

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// Connections from managers to nodes use the streams that nodes open for the leader, in both
// directions. Other managers are connected through the leader, and so are two nodes that cannot reach each other.

// KindPeer is the only kind of connection that a worker may have to another node.
const KindPeer = "peer"

const (
	// maxConns is the number of connections from managers that a node accepts at a time. It leaves room
	// for its other streams; see clusterport.
	maxConns = 256
	// maxRelays is the number of connections that one node may have through the leader, so that it cannot use up maxConns.
	maxRelays = 32
	// connectTime limits how long a connection takes to be established.
	connectTime = 10 * time.Second
)

// Connect connects to the handler kind on a node. ctx bounds the time until the connection is
// established. The connection has a method CloseWrite. It ends with errdefs.ErrUnavailable if the node
// or the leader is lost. If the leader or the node runs a version without connections, Connect returns
// errdefs.ErrNotImplemented.
func (s *Server) Connect(ctx context.Context, nodeID, kind string) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, connectTime, errs.Unavailablef("node %s does not answer", nodeID))
	defer cancel()
	l, leader, err := s.leadingSoon(ctx)
	if err != nil {
		return nil, err
	}
	if l == nil {
		return connectThrough(ctx, s.bulk, leader, "Connect", &watchRequest{NodeID: nodeID, Kind: kind})
	}
	r, sess, err := s.connectHere(ctx, l, nodeID, kind)
	if err != nil {
		return nil, err
	}
	return newConn(r.stream, nodeID, func(error) error { return lostNode(l, nodeID) }, endWithSession(r, sess)), nil
}

// connectHere makes a node open a stream to the leader and waits until the node has accepted the
// connection.
func (s *Server) connectHere(ctx context.Context, l *lead, nodeID, kind string) (*reverse, *session, error) {
	r, sess, err := s.reverse(ctx, l, nodeID, kind, nil)
	if err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, r.end)
	f := new(frame)
	err = r.stream.RecvMsg(f)
	switch {
	case !stop():
		return nil, nil, context.Cause(ctx)
	case err != nil:
		err = lostNode(l, nodeID)
	case f.Err != nil:
		err = clusterport.FromWire(f.Err)
	}
	if err != nil {
		r.end()
		return nil, nil, err
	}
	return r, sess, nil
}

// endWithSession makes a stream end with the node's session, since a lost host would otherwise be noticed much later. It
// returns a function that ends the stream earlier.
func endWithSession(r *reverse, sess *session) (end func()) {
	go func() {
		select {
		case <-sess.over:
			r.end()
		case <-r.over:
		}
	}()
	return r.end
}

// lostNode returns the error for a connection of the leader that was lost.
func lostNode(l *lead, nodeID string) error {
	if isClosed(l.done) {
		return errLostLeader(nodeID)
	}
	return errs.Unavailablef("the connection to node %s was lost", nodeID)
}

func errLostLeader(nodeID string) error {
	return errs.Unavailablef("the connection to node %s was lost together with the leader of the swarm: try again", nodeID)
}

// Relay connects to the handler KindPeer of another node through the leader. That node does not learn who calls, so the
// two must authenticate each other.
func (c *Client) Relay(ctx context.Context, nodeID string) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, connectTime, errs.Unavailablef("node %s does not answer", nodeID))
	defer cancel()
	managers := c.targets()
	if len(managers) == 0 {
		return nil, ErrNoLeader
	}
	return connectThrough(ctx, c.bulk, managers[0], "Relay", &watchRequest{NodeID: nodeID})
}

// connectThrough connects to a node with a call of the leader.
func connectThrough(ctx context.Context, conns *clusterport.Conns, leader, call string, req *watchRequest) (net.Conn, error) {
	cc, err := conns.To(leader)
	if err != nil {
		return nil, err
	}
	streamCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	stream, err := cc.NewStream(streamCtx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method(call), grpc.WaitForReady(true))
	if err == nil {
		err = stream.SendMsg(req)
	}
	f := new(frame)
	if err == nil || errors.Is(err, io.EOF) { // RecvMsg returns the reason
		err = stream.RecvMsg(f)
	}
	switch {
	case !stop():
		err = context.Cause(ctx)
	case err != nil:
		err = clusterport.FromGRPC(err)
	default:
		err = clusterport.FromWire(f.Err)
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return newConn(stream, req.NodeID, func(err error) error {
		if remote := new(clusterport.RemoteError); errors.As(err, &remote) { // the leader has sent the reason
			return err
		}
		return errLostLeader(req.NodeID)
	}, cancel), nil
}

// serveConnect connects another manager to a node.
func (s *Server) serveConnect(_ clusterport.Caller, stream grpc.ServerStream) error {
	req := new(watchRequest)
	if err := stream.RecvMsg(req); err != nil {
		return err
	}
	return s.splice(stream, req)
}

// serveRelay connects any node to the handler KindPeer of another.
func (s *Server) serveRelay(caller clusterport.Caller, stream grpc.ServerStream) error {
	req := new(watchRequest)
	if err := stream.RecvMsg(req); err != nil {
		return err
	}
	defer s.countRelays(caller.NodeID, -1)
	if s.countRelays(caller.NodeID, 1) > maxRelays {
		return errs.Unavailablef("this node has %d connections through the leader, which is the maximum", maxRelays)
	}
	return s.splice(stream, &watchRequest{NodeID: printable(req.NodeID), Kind: KindPeer})
}

// countRelays adds to the number of a node's connections through this manager, and returns the result.
func (s *Server) countRelays(nodeID string, delta int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.relays[nodeID] += delta; s.relays[nodeID] == 0 {
		delete(s.relays, nodeID)
	}
	return s.relays[nodeID]
}

// splice connects a stream to a node. It passes on the frames of both, until one of them ends its stream.
func (s *Server) splice(stream grpc.ServerStream, req *watchRequest) error {
	l := s.lead.Load()
	if l == nil {
		return ErrNoLeader
	}
	r, sess, err := s.connectHere(stream.Context(), l, req.NodeID, req.Kind)
	if err != nil {
		return stream.SendMsg(&frame{Err: clusterport.ToWire(err)})
	}
	end := endWithSession(r, sess)
	defer end()
	if err := stream.SendMsg(&frame{Ready: true}); err != nil {
		return err
	}
	go func() { // ends at the latest when this handler has returned
		defer end()
		_, _ = relay(r.stream, stream)
	}()
	closed, err := relay(stream, r.stream)
	if err == nil || closed {
		return nil
	}
	return stream.SendMsg(&frame{Err: clusterport.ToWire(lostNode(l, req.NodeID))})
}

// relay passes on frames until one of the two streams ends. closed reports whether from had sent frame.Closed before.
// err is the error of from, or nil if it is to that has ended.
func relay(to, from messages) (closed bool, err error) {
	for {
		f := new(frame)
		if err := from.RecvMsg(f); err != nil {
			return closed, err
		}
		closed = closed || f.Closed
		if to.SendMsg(f) != nil {
			return closed, nil
		}
	}
}

// accept gives a connection from a manager to take, on a stream that this node opens for it. It returns
// when the stream has ended.
func (s *clientSession) accept(ctx context.Context, o *open, take func(net.Conn)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.openReverse(ctx, cancel, o)
	if err != nil {
		s.c.Log.Debug("connection from a manager failed", "kind", o.Kind, "err", err)
		return
	}
	defer s.c.conns.Add(-1)
	if s.c.conns.Add(1) > maxConns {
		err := errs.Unavailablef("managers have %d connections to this node, which is the maximum: end some and try again", maxConns)
		_ = stream.SendMsg(&frame{Err: clusterport.ToWire(err)})
		_ = stream.RecvMsg(new(frame)) // returns when the manager has read it
		return
	}
	if err := stream.SendMsg(&frame{Ready: true}); err != nil {
		return // the manager has given up
	}
	take(newConn(stream, "", func(error) error { return errs.Unavailablef("the connection to the manager was lost") }, cancel))
	<-ctx.Done()
}

// openReverse opens the stream that a manager asks for. cancel ends ctx, which is that of the stream.
func (s *clientSession) openReverse(ctx context.Context, cancel func(), o *open) (grpc.ClientStream, error) {
	timeout := time.AfterFunc(openTimeout, cancel)
	defer timeout.Stop()
	cc, err := s.c.bulk.To(s.addr)
	if err != nil {
		return nil, err
	}
	stream, err := cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method("Reverse"), grpc.WaitForReady(true))
	if err != nil {
		return nil, err
	}
	return stream, stream.SendMsg(&frame{Stream: o.Stream})
}
