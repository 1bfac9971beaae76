package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// Limits of a session.
const (
	helloTimeout = 10 * time.Second
	inFlight     = 2       // assignment versions that may wait for their acknowledgement
	maxBacklog   = 1 << 18 // items that may wait for a slow node before its session is closed
)

// session is the manager's side of a session. The lead queues messages and the goroutine of send
// sends them. mu guards the fields below it.
type session struct {
	node string
	peer pki.Peer
	addr string // remote address of the connection

	supportedFormat uint32        // see Hello
	offset          atomic.Uint32 // Hello.PortOffset, the last valid one

	// The next fields belong to the goroutine of lead.run.
	cur      assign.Cursor
	sentInfo *Session // what was last queued, except role and availability
	role     swarm.NodeRole
	avail    swarm.NodeAvailability
	sampled  []string // see lead.sampledOn
	draining []string // see traffic.Report

	wake chan struct{}
	end  chan error    // why the leader closes the session; capacity 1
	over chan struct{} // closed when the session has ended

	mu         sync.Mutex
	heldDigest []byte   // digest of the items that the node has from an earlier session, until they were compared
	info       *Session // not sent yet
	beat       uint64   // number of the heartbeat to answer; 0 if there is none
	opens      []*open  // requests for streams, not sent yet
	batch      *batch
	unacked    []sentVersion // sent, not acknowledged
	version    uint64        // of the last assignment that was sent
}

// chunkLen is the approximate size of a message with assignments.
const chunkLen = 1 << 20

// batch contains items that are not sent yet. first is the planner's pass of the oldest one. keeps
// means that the batch leaves out what the node already has; see assignment.
type batch struct {
	complete bool
	keeps    bool
	differ   []byte
	items    []*assign.Item
	first    uint64
}

// sentVersion is a version that was sent and not acknowledged yet. first is the oldest pass in it.
type sentVersion struct{ version, first uint64 }

func newSession(peer pki.Peer, addr string) *session {
	return &session{
		node: peer.NodeID, peer: peer, addr: addr,
		wake: make(chan struct{}, 1), end: make(chan error, 1), over: make(chan struct{}),
	}
}

// put changes queued messages with f and wakes the sender.
func (s *session) put(f func()) {
	s.mu.Lock()
	f()
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// close ends the session. The node receives err.
func (s *session) close(err error) {
	select {
	case s.end <- err:
	default:
	}
}

// add queues items of a pass, and reports false if more than maxBacklog changes are waiting for the node. A complete set
// replaces what is queued, and leaves out what the node has from an earlier session.
func (s *session) add(items []*assign.Item, complete bool, pass uint64) bool {
	ok := true
	s.put(func() {
		if s.batch == nil || complete {
			first := pass
			if s.batch != nil {
				first = s.batch.first
			}
			s.batch = &batch{complete: complete, first: first}
			if complete && s.heldDigest != nil {
				s.batch.keeps = true
				s.batch.differ, items = assign.Differing(items, s.heldDigest)
			}
		}
		s.batch.items = append(s.batch.items, items...)
		if len(s.batch.items) > maxBacklog && !s.batch.complete {
			s.batch.items = assign.Latest(s.batch.items)
			ok = len(s.batch.items) <= maxBacklog
		}
	})
	return ok
}

// behind returns the oldest pass that the node has not acknowledged; lagging is false if there is
// none.
func (s *session) behind() (pass uint64, lagging bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.batch != nil {
		pass, lagging = s.batch.first, true
	}
	for _, m := range s.unacked {
		if !lagging || m.first < pass {
			pass, lagging = m.first, true
		}
	}
	return pass, lagging
}

// acked handles the acknowledgement of a version.
func (s *session) acked(version uint64) {
	s.put(func() {
		s.unacked = slices.DeleteFunc(s.unacked, func(m sentVersion) bool { return m.version <= version })
	})
}

// outgoing returns the messages to send now.
func (s *session) outgoing() []*toNode {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := &toNode{Session: s.info, Beat: s.beat}
	s.info, s.beat = nil, 0
	var out []*toNode
	if d.Beat != 0 {
		d.Now = time.Now().UnixNano()
	}
	if d.Session != nil || d.Beat != 0 {
		out = append(out, d)
	}
	for _, o := range s.opens {
		out = append(out, &toNode{Open: o})
	}
	s.opens = nil
	if s.batch != nil && len(s.unacked) < inFlight {
		out = append(out, s.takeBatch()...)
	}
	return out
}

// takeBatch removes the batch and returns it as messages of limited size, with a new version. s.mu must be held,
// and s.batch must not be nil.
func (s *session) takeBatch() []*toNode {
	b := s.batch
	s.batch = nil
	base := s.version
	if b.complete {
		base = 0
	}
	s.version++
	s.unacked = append(s.unacked, sentVersion{version: s.version, first: b.first})
	var out []*toNode
	items := assign.Latest(b.items)
	// The node replaces all of its items, so it needs no deletions.
	if b.complete && !b.keeps {
		items = slices.DeleteFunc(items, func(it *assign.Item) bool { return it.Body == nil })
	}
	s.heldDigest = nil
	for {
		n, size := 0, 0
		for n < len(items) && (n == 0 || size < chunkLen) {
			size += len(items[n].Body) + len(items[n].ID) + 8
			n++
		}
		out = append(out, &toNode{Assign: &assignment{
			Base: base, Version: s.version, Items: items[:n], More: n < len(items), Keeps: b.keeps, Differ: b.differ,
		}})
		if items = items[n:]; len(items) == 0 {
			return out
		}
	}
}

// serveSession handles a session. It returns when the session ends.
func (s *Server) serveSession(caller clusterport.Caller, stream grpc.ServerStream) error {
	l, leader, err := s.leadingSoon(stream.Context())
	if err != nil {
		return err
	}
	if l == nil {
		return stream.SendMsg(&toNode{Redirect: leader})
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	// The goroutine ends after this handler, because only the return of the handler makes RecvMsg
	// fail.
	incoming := make(chan *fromNode)
	recvErr := make(chan error, 1)
	go func() { recvErr <- receive(ctx, stream, incoming) }()

	first, err := firstHello(ctx, incoming, recvErr)
	if err != nil {
		return err
	}
	sess := newSession(caller.Peer, caller.Addr)
	defer close(sess.over)
	sess.heldDigest = first.Holds
	if err := l.register(ctx, sess, first.Hello); err != nil {
		return sendRefusal(stream, err)
	}
	defer l.unregister(sess)
	sent := make(chan error, 1)
	go func() { sent <- sess.send(ctx, stream) }()
	defer func() {
		cancel()
		<-sent
	}()
	for {
		select {
		case u := <-incoming:
			if err := l.receive(ctx, sess, u); err != nil {
				return err
			}
		case err := <-recvErr:
			return err
		case err := <-sent:
			sent <- err // for the deferred function, which waits for it
			return err
		case err := <-sess.end:
			cancel()
			sent <- <-sent // waits for send, because a stream may have only one sender
			return sendRefusal(stream, err)
		case <-l.done:
			return errs.ErrNotLeader
		}
	}
}

// sendRefusal sends the reason to the node if err is a *RefusedError, and returns err.
func sendRefusal(stream grpc.ServerStream, err error) error {
	if refusal := new(RefusedError); errors.As(err, &refusal) {
		return errors.Join(err, stream.SendMsg(&toNode{Refused: refusal.Text}))
	}
	return err
}

// receive passes on the messages of a node until the stream ends.
func receive(ctx context.Context, stream grpc.ServerStream, incoming chan<- *fromNode) error {
	for {
		u := new(fromNode)
		if err := stream.RecvMsg(u); err != nil {
			return err
		}
		if u.Hello != nil && u.Hello.Description != nil {
			makePrintable(u.Hello.Description)
		}
		select {
		case incoming <- u:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func firstHello(ctx context.Context, incoming <-chan *fromNode, recvErr <-chan error) (*fromNode, error) {
	timer := time.NewTimer(helloTimeout)
	defer timer.Stop()
	select {
	case u := <-incoming:
		if u.Hello == nil || u.Hello.Description == nil {
			return nil, errs.Invalidf("a session begins with the node's description")
		}
		return u, nil
	case err := <-recvErr:
		return nil, err
	case <-timer.C:
		return nil, fmt.Errorf("no hello within %v: %w", helloTimeout, context.DeadlineExceeded)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// send sends queued messages until ctx ends.
func (s *session) send(ctx context.Context, stream grpc.ServerStream) error {
	for {
		for _, d := range s.outgoing() {
			if err := stream.SendMsg(d); err != nil {
				return err
			}
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// receive handles a message of a registered node.
func (l *lead) receive(ctx context.Context, sess *session, u *fromNode) error {
	if u.Ack != 0 {
		sess.acked(u.Ack)
	}
	if u.Hello != nil && u.Hello.Description != nil {
		if err := l.checkTunnel(sess, u.Hello); err != nil {
			return err
		}
		l.writer.node(sess.node, l.registration(sess, u.Hello, time.Now()))
	}
	if len(u.Statuses) > 0 {
		if err := l.statuses(sess.node, u.Statuses); err != nil {
			return err
		}
	}
	if len(u.Usage) > 0 {
		l.addUsage(sess.node, u.Usage)
	}
	if u.Traffic != nil && l.srv.Load != nil {
		l.srv.Load.Add(sess.node, *u.Traffic)
	}
	if u.Beat != 0 {
		sess.put(func() { sess.beat = u.Beat })
	}
	return l.do(ctx, func() {
		l.markAlive(sess.node)
		if u.Traffic != nil {
			sess.draining = u.Traffic.Draining
		}
		if u.Ack != 0 || u.Traffic != nil {
			l.releaseHolds(time.Now())
		}
	})
}

// statuses handles task statuses from a node. RUNNING and terminal states are written to the log,
// earlier states are kept in the leader's memory.
func (l *lead) statuses(node string, in []TaskStatus) error {
	v := l.srv.Store.View()
	var observed []store.Observation
	for _, ts := range in {
		t := v.Task(ts.ID)
		if t == nil {
			continue // the task was deleted
		}
		if t.NodeID != node {
			return errs.Deniedf("task %s is not of node %s", ts.ID, node)
		}
		st := ts.Status
		if err := checkStatus(&st); err != nil {
			return err
		}
		if st.State < t.Status.State || sameStatus(st, t.Status) {
			continue
		}
		// Count a container's end only once, with the first status that shows it.
		if !t.Status.Outcome().Terminal() && endedByItself(t, st) {
			l.usage.Ended(time.Now(), time.Now(), t)
		}
		// A status with Ended, of a task whose cluster volumes are still mounted, is never written to the log.
		if st.State >= cluster.StateRunning && st.Ended == 0 {
			l.writer.status(ts.ID, st)
		} else {
			observed = append(observed, store.Observation{TaskID: ts.ID, Status: st})
		}
	}
	if len(observed) > 0 {
		l.srv.Store.ObserveAll(observed)
	}
	return nil
}

// checkStatus refuses unknown states and those that only managers set. It also shortens texts, and clears Serving unless
// the task is running.
func checkStatus(st *cluster.Status) error {
	if st.State.API() == "" || st.State < cluster.StateAccepted || st.State > cluster.StateRejected {
		return errs.Invalidf("nodes may not report the state %d", st.State)
	}
	// Ended must be a known terminal state that nodes may report, and is only valid while State is not terminal.
	if st.Ended != 0 && (st.Ended.API() == "" || !st.Ended.Terminal() || st.Ended > cluster.StateRejected || st.State.Terminal()) {
		return errs.Invalidf("no task in state %d can have ended in %d", st.State, st.Ended)
	}
	st.Message, st.Err = printable(st.Message), printable(st.Err)
	if len(st.ContainerID) > 128 || len(st.Ports) > 1<<12 {
		return errs.Invalidf("the status is too long")
	}
	st.Serving = st.Serving && st.State == cluster.StateRunning
	return nil
}

// sameStatus compares two statuses without their time.
func sameStatus(a, b cluster.Status) bool {
	return a.State == b.State && a.Ended == b.Ended && a.Message == b.Message && a.Err == b.Err &&
		a.ContainerID == b.ContainerID && a.PID == b.PID && a.ExitCode == b.ExitCode &&
		a.Serving == b.Serving && slices.Equal(a.Ports, b.Ports)
}

var errSlow = errors.New("the node does not keep up with its assignments")
