package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// Large transfers from a node to a manager, such as logs, use streams of their own, so that they
// do not delay the session. The leader asks for a stream through the session, and the node opens
// it. Other managers get the data through the leader.

// openTimeout is how long a node may take to open a requested stream.
const openTimeout = 5 * time.Second

// waiter waits for a stream from a node.
type waiter struct {
	node string
	got  chan *reverse // capacity 1
}

// reverse is a stream that a node has opened.
type reverse struct {
	stream grpc.ServerStream
	first  *frame        // the frame with the stream's id, until directFrames has read it
	over   chan struct{} // closed by end
	once   sync.Once
}

// end ends the stream, with all pending calls on it.
func (r *reverse) end() { r.once.Do(func() { close(r.over) }) }

// Frames reads the data that a node sends.
type Frames interface {
	// Next returns the next chunk of data. It returns io.EOF at the end, and errs.ErrNotLeader if
	// the leader was lost. The rest can then be requested from the next leader.
	Next() ([]byte, error)
	// Close stops the transfer. It must be called.
	Close()
}

// Open sends the request req to the handler kind on a node and returns the data that it sends. If
// the node has no session, Open returns errdefs.ErrUnavailable. After a change of leader it waits
// for the node first.
func (s *Server) Open(ctx context.Context, nodeID, kind string, req any) (Frames, error) {
	body, err := s.codec.Encode(req)
	if err != nil {
		return nil, err
	}
	l, leader, err := s.leadingSoon(ctx)
	if err != nil {
		return nil, err
	}
	if l != nil {
		return s.openHere(ctx, l, nodeID, kind, body)
	}
	return s.openThrough(ctx, leader, &watchRequest{NodeID: nodeID, Kind: kind, Body: body})
}

// openHere opens a stream to a node on the leader.
func (s *Server) openHere(ctx context.Context, l *lead, nodeID, kind string, body []byte) (Frames, error) {
	r, _, err := s.reverse(ctx, l, nodeID, kind, body)
	if err != nil {
		return nil, err
	}
	h := &directFrames{r: r, lost: l.done}
	// Closing the stream ends a pending read.
	h.stop = context.AfterFunc(ctx, r.end)
	return h, nil
}

// reverse makes a node open a stream to this manager, the leader. It also returns the session of the
// node.
func (s *Server) reverse(ctx context.Context, l *lead, nodeID, kind string, body []byte) (*reverse, *session, error) {
	id := ident.New()
	w := &waiter{node: nodeID, got: make(chan *reverse, 1)}
	s.mu.Lock()
	s.waiting[id] = w
	s.mu.Unlock()
	taken := false
	defer func() {
		s.mu.Lock()
		_, unclaimed := s.waiting[id]
		delete(s.waiting, id)
		s.mu.Unlock()
		// serveReverse has claimed the waiter, so it sends a stream that this call has not returned.
		if !unclaimed && !taken { // the stream was opened after the timeout
			(<-w.got).end()
		}
	}()
	timer := time.NewTimer(openTimeout)
	defer timer.Stop()
	sess, err := l.askToOpen(ctx, timer.C, nodeID, &open{Stream: id, Kind: kind, Body: body})
	if err != nil {
		return nil, nil, err
	}
	select {
	case r := <-w.got:
		taken = true
		return r, sess, nil
	case <-timer.C:
		return nil, nil, errs.Unavailablef("node %s does not answer", nodeID)
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	case <-l.done:
		return nil, nil, errs.ErrNotLeader
	}
}

// askToOpen asks a node for a stream and returns the session of the node. If the node has not found
// this leader yet, askToOpen waits for it until timeout fires.
func (l *lead) askToOpen(ctx context.Context, timeout <-chan time.Time, nodeID string, o *open) (*session, error) {
	for {
		var sess *session
		var refusal error
		expected := false
		if err := l.do(ctx, func() {
			if sess = l.sessions[nodeID]; sess != nil && sess.tooOld() {
				refusal = tooOldError(cmp.Or(l.hostname(nodeID), nodeID))
			} else if sess != nil {
				sess.put(func() { sess.opens = append(sess.opens, o) })
			} else if li := l.nodes[nodeID]; li != nil {
				expected = li.unknown
			}
		}); err != nil || sess != nil {
			return sess, cmp.Or(err, refusal)
		}
		unavailable := errs.Unavailablef("node %s is not available", nodeID)
		if !expected {
			return nil, unavailable
		}
		select {
		case <-time.After(electionPoll):
		case <-timeout:
			return nil, unavailable
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-l.done:
			return nil, errs.ErrNotLeader
		}
	}
}

// serveReverse handles a stream that a node opens.
func (s *Server) serveReverse(caller clusterport.Caller, stream grpc.ServerStream) error {
	f := new(frame)
	if err := stream.RecvMsg(f); err != nil {
		return err
	}
	s.mu.Lock()
	w := s.waiting[f.Stream]
	if w != nil && w.node == caller.NodeID {
		delete(s.waiting, f.Stream)
	}
	s.mu.Unlock()
	if w == nil || w.node != caller.NodeID {
		return errs.NotFoundf("unknown stream %q", printable(f.Stream))
	}
	r := &reverse{stream: stream, first: f, over: make(chan struct{})}
	w.got <- r
	select {
	case <-r.over:
		return nil
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}

// directFrames reads the stream of a node on the leader.
type directFrames struct {
	r    *reverse
	lost <-chan struct{} // closed when this manager stops leading
	stop func() bool
}

// Next implements Frames.
func (h *directFrames) Next() ([]byte, error) { return nextData(h.recv) }

func (h *directFrames) recv(f *frame) error {
	if first := h.r.first; first != nil {
		h.r.first, *f = nil, *first
		return nil
	}
	err := h.r.stream.RecvMsg(f)
	if err != nil && !errors.Is(err, io.EOF) {
		select {
		case <-h.lost: // the node has ended its session and all streams
			return errs.ErrNotLeader
		default:
		}
	}
	return err
}

// nextData returns the data of the next frame that contains any.
func nextData(recv func(*frame) error) ([]byte, error) {
	for {
		f := new(frame)
		if err := recv(f); err != nil {
			if errors.Is(err, io.EOF) {
				return nil, io.EOF
			}
			return nil, clusterport.FromGRPC(err)
		}
		switch {
		case f.Err != nil:
			return nil, clusterport.FromWire(f.Err)
		case f.Data != nil:
			return f.Data, nil
		}
	}
}

// Close implements Frames.
func (h *directFrames) Close() {
	h.stop()
	h.r.end()
}

// openThrough opens a stream to a node through the leader.
func (s *Server) openThrough(ctx context.Context, leader string, req *watchRequest) (Frames, error) {
	cc, err := s.peers.To(leader)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := cc.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, clusterport.Method("Watch"))
	if err == nil {
		err = stream.SendMsg(req)
	}
	if err == nil {
		err = stream.CloseSend()
	}
	if err != nil {
		cancel()
		return nil, clusterport.FromGRPC(err)
	}
	return &relayedFrames{stream: stream, cancel: cancel}, nil
}

// relayedFrames reads the stream of a node through the leader.
type relayedFrames struct {
	stream grpc.ClientStream
	cancel context.CancelFunc
}

// Next implements Frames.
func (t *relayedFrames) Next() ([]byte, error) {
	return nextData(func(f *frame) error {
		err := t.stream.RecvMsg(f)
		if status.Code(err) == codes.Unavailable { // errors of the node come in a frame
			return fmt.Errorf("%w: %w", errs.ErrNotLeader, clusterport.FromGRPC(err))
		}
		return err
	})
}

// Close implements Frames.
func (t *relayedFrames) Close() { t.cancel() }

// serveWatch forwards the stream of a node to another manager.
func (s *Server) serveWatch(_ clusterport.Caller, stream grpc.ServerStream) error {
	req := new(watchRequest)
	if err := stream.RecvMsg(req); err != nil {
		return err
	}
	l := s.lead.Load()
	if l == nil {
		return ErrNoLeader
	}
	frames, err := s.openHere(stream.Context(), l, req.NodeID, req.Kind, req.Body)
	if err != nil {
		return stream.SendMsg(&frame{Err: clusterport.ToWire(err)})
	}
	defer frames.Close()
	for {
		b, err := frames.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return stream.SendMsg(&frame{Err: clusterport.ToWire(err)})
		}
		if err := stream.SendMsg(&frame{Data: b}); err != nil {
			return err
		}
	}
}
