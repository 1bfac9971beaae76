package dispatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/telemetry/history"
)

// clientSession is one session of a Client. The fields sent, hello, usage and draining belong
// to the goroutine of send.
type clientSession struct {
	c         *Client
	addr      string // of the manager
	cc        *grpc.ClientConn
	stream    grpc.ClientStream
	openTimer *time.Timer // ends the session if the manager's first message is late
	from      netip.Addr  // local address of the connection; zero if it is not known

	sent      map[string]cluster.Status // as last sent, by task id
	queued    chan struct{}             // signals that queue has an assignment; capacity 1
	ack       chan uint64               // versions that the agent has applied
	newPeriod chan struct{}             // signals a new heartbeat period; capacity 1
	firstInfo chan Session              // the first Session message, for apply; capacity 1

	hello    Hello // as last sent
	usage    history.Reported
	draining []string // as last sent

	mu          sync.Mutex
	answered    uint64    // number of the last answered heartbeat
	lastMessage time.Time // time of the last message from the manager
	period      time.Duration
	queue       []*assignment
	partial     *assignment // the parts received of an assignment that spans several messages
	version     uint64      // of the last queued assignment
}

func (s *clientSession) run(ctx context.Context, cancel context.CancelFunc, renewed <-chan struct{}) error {
	hello := s.c.Hello(s.from)
	s.hello = hello
	first := &fromNode{Hello: &hello}
	if s.c.held != nil {
		first.Holds = s.c.held.Digest()
	}
	if err := s.stream.SendMsg(first); err != nil && !errors.Is(err, io.EOF) {
		return clusterport.FromGRPC(err)
	}
	var wg sync.WaitGroup
	errs := make(chan error, 3)
	start := func(f func(context.Context) error) {
		wg.Go(func() {
			errs <- f(ctx)
			cancel()
		})
	}
	start(func(ctx context.Context) error { return s.receive(ctx, &wg) })
	start(s.apply)
	start(func(ctx context.Context) error { return s.send(ctx, renewed) })
	err := <-errs
	cancel()
	wg.Wait()
	return err
}

// receive handles messages from the manager until the stream ends.
func (s *clientSession) receive(ctx context.Context, wg *sync.WaitGroup) error {
	for first := true; ; first = false {
		msg := new(toNode)
		if err := s.stream.RecvMsg(msg); err != nil {
			if errors.Is(err, io.EOF) {
				return errors.New("the manager ended the session")
			}
			return clusterport.FromGRPC(err)
		}
		s.mu.Lock()
		s.lastMessage = time.Now()
		s.mu.Unlock()
		if msg.Redirect != "" {
			return &redirected{addr: msg.Redirect}
		}
		if msg.Refused != "" {
			return &RefusedError{msg.Refused}
		}
		if first {
			s.openTimer.Stop()
			s.c.setLeader(s.addr) // the list of managers may still have an earlier address of it
			s.c.OnConnect(nil)
		}
		if msg.Session != nil {
			s.handleInfo(msg.Session)
		}
		if msg.Beat != 0 {
			s.mu.Lock()
			s.answered = max(s.answered, msg.Beat)
			s.mu.Unlock()
			if msg.Now != 0 {
				s.compareClock(time.Until(time.Unix(0, msg.Now)))
			}
		}
		if msg.Assign != nil {
			if err := s.queueAssignment(msg.Assign); err != nil {
				return err
			}
		}
		if msg.Open != nil {
			wg.Go(func() { s.open(ctx, msg.Open) })
		}
	}
}

// compareClock passes on how far the manager's clock is ahead of this host's.
func (s *clientSession) compareClock(ahead time.Duration) {
	if s.c.OnClock != nil {
		s.c.OnClock(ahead)
	}
	if s.c.Usage != nil {
		s.c.Usage.SetClock(ahead)
	}
}

// handleInfo updates the client with information about the swarm.
func (s *clientSession) handleInfo(info *Session) {
	s.mu.Lock()
	changed := s.period != info.Period
	s.period = info.Period
	s.mu.Unlock()
	if changed {
		select {
		case s.newPeriod <- struct{}{}:
		default:
		}
	}
	if len(info.Managers) > 0 {
		s.c.mu.Lock()
		s.c.managers = info.Managers
		s.c.mu.Unlock()
	}
	s.c.Traffic.SetSampled(info.Sampled)
	s.c.OnSession(*info)
	select {
	case s.firstInfo <- *info:
	default:
	}
}

// queueAssignment queues an assignment. If a version is missing, the session ends, and the next one
// begins with the complete set.
func (s *clientSession) queueAssignment(a *assignment) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.partial; p != nil {
		if p.Version != a.Version || p.Base != a.Base {
			return errors.New("incomplete assignment")
		}
		a.Items = append(p.Items, a.Items...)
		if len(a.Items) > maxBacklog*4 {
			return errors.New("assignment too long")
		}
	}
	if a.More {
		s.partial = a
		return nil
	}
	s.partial = nil
	if a.Base != 0 && a.Base != s.version {
		return fmt.Errorf("assignment %d is based on version %d, but this node has version %d", a.Version, a.Base, s.version)
	}
	s.version = a.Version
	s.queue = append(s.queue, a)
	select {
	case s.queued <- struct{}{}:
	default:
	}
	return nil
}

// apply gives assignments to the agent in order and acknowledges them. An error ends the session,
// and the next one sends the assignment again.
func (s *clientSession) apply(ctx context.Context) error {
	if !s.acceptsLeader(ctx) {
		<-ctx.Done()
		return ctx.Err()
	}

	for {
		s.mu.Lock()
		var a *assignment
		if len(s.queue) > 0 {
			a, s.queue = s.queue[0], s.queue[1:]
		}
		s.mu.Unlock()
		if a == nil {
			select {
			case <-s.queued:
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := s.assign(ctx, a); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return fmt.Errorf("assignment %d: %w", a.Version, err)
		}
		select {
		case s.ack <- a.Version:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// acceptsLeader waits for the leader's first message, and reports whether its assignments are applied.
func (s *clientSession) acceptsLeader(ctx context.Context) bool {
	select {
	case info := <-s.firstInfo:
		return s.c.AcceptsLeader == nil || s.c.AcceptsLeader(info)
	case <-ctx.Done():
		return false
	}
}

// assign gives one assignment to the agent. If that fails, the items that the agent has are unknown, so c.held stays nil
// and the next session gets the complete set.
func (s *clientSession) assign(ctx context.Context, a *assignment) error {
	held, complete := s.c.held, a.Base == 0 && !a.Keeps
	if held == nil {
		held = assign.Held{}
	}
	if a.Keeps {
		a.Items = held.Changes(a.Differ, a.Items)
	}
	items, err := assign.Decode(a.Items, s.c.codec.Decode)
	if err != nil {
		return err
	}
	s.c.held = nil
	if err := s.c.Agent.Assign(ctx, complete, items); err != nil {
		return err
	}
	held.Take(complete, a.Items)
	s.c.held = held
	return nil
}

// send sends heartbeats, acknowledgements and task statuses.
func (s *clientSession) send(ctx context.Context, renewed <-chan struct{}) error {
	var beat uint64
	var deadline <-chan time.Time // for the answer to beat
	var sendTime, due time.Time   // when it was sent, and when the timeout ends
	await := func(d time.Duration) { sendTime, due, deadline = time.Now(), time.Now().Add(d), time.After(d) }
	beatTimer := time.NewTimer(s.interval()) // no heartbeat at once: a busy manager's first message may take long
	defer beatTimer.Stop()
	sendStatuses := true // all statuses at the start
	changed, throttleEnd := s.c.Agent.Changed(), (<-chan time.Time)(nil)
	limiter := rate.NewLimiter(rate.Every(statusInterval), statusBurst)
	for {
		u := new(fromNode)
		if sendStatuses {
			u.Statuses, sendStatuses = s.changedStatuses(), false
		}
		select {
		case u.Ack = <-s.ack:
		default:
		}
		if err := s.post(ctx, u); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-renewed:
			return errRenewed
		case <-changed:
			if sendStatuses = limiter.Allow(); !sendStatuses {
				changed, throttleEnd = nil, time.After(statusInterval)
			}
		case <-s.c.Traffic.Changed(): // post sends it
		case <-throttleEnd:
			changed, throttleEnd, sendStatuses = s.c.Agent.Changed(), nil, true
		case <-s.newPeriod:
			beatTimer.Reset(s.interval())
		case v := <-s.ack:
			if err := s.post(ctx, &fromNode{Ack: v, Hello: s.changedHello()}); err != nil {
				return err
			}
		case <-s.c.Redescribe:
			if err := s.post(ctx, &fromNode{Hello: s.changedHello()}); err != nil {
				return err
			}
		case <-s.c.check:
			beat++
			await(checkTimeout)
			if err := s.post(ctx, &fromNode{Beat: beat, Hello: s.changedHello()}); err != nil {
				return err
			}
		case <-beatTimer.C:
			beat++
			if deadline == nil {
				await(answerTimeout)
			}
			beatTimer.Reset(s.interval())
			if err := s.post(ctx, &fromNode{Beat: beat, Hello: s.changedHello(), Usage: s.unsentUsage()}); err != nil {
				return err
			}
		case <-deadline:
			deadline = nil
			s.mu.Lock()
			unanswered, heard := s.answered < beat, s.lastMessage.After(sendTime)
			s.mu.Unlock()
			switch {
			case !unanswered:
			case time.Since(due) > suspendedFor, heard: // this host was suspended, or the manager is busy
				await(checkTimeout)
			default:
				return errors.New("the manager does not answer")
			}
		}
	}
}

// changedHello returns the node's description and records it as sent, or returns nil if it has not changed since it was
// last sent.
func (s *clientSession) changedHello() *Hello {
	hello := s.c.Hello(s.from)
	if reflect.DeepEqual(hello, s.hello) {
		return nil
	}
	s.hello = hello
	return &hello
}

// unsentUsage returns what the node and its tasks have used and the manager does not know yet.
func (s *clientSession) unsentUsage() []history.Part {
	if s.c.Usage == nil {
		return nil
	}
	return s.c.Usage.Report(&s.usage, time.Now())
}

// errRenewed ends a session, so that the next one uses the new certificate.
var errRenewed = errors.New("the certificate was renewed")

// interval returns the time to the next heartbeat: the period ± 10 %.
func (s *clientSession) interval() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.period
	if p <= 0 {
		p = defaultPeriod
	}
	return p - p/10 + rand.N(p/5+1)
}

// post sends u, unless it is empty. Statuses and usage that exceed one message, and the traffic report if it has
// changed, are sent before it.
func (s *clientSession) post(ctx context.Context, u *fromNode) error {
	for rest := u.Statuses; len(rest) > 0; {
		n := statusesPerMessage(rest)
		if n == len(rest) {
			u.Statuses = rest
			break
		}
		if err := s.transmit(ctx, &fromNode{Statuses: rest[:n]}); err != nil {
			return err
		}
		rest = rest[n:]
	}
	for ; len(u.Usage) > partsPerMessage; u.Usage = u.Usage[partsPerMessage:] {
		if err := s.transmit(ctx, &fromNode{Usage: u.Usage[:partsPerMessage]}); err != nil {
			return err
		}
	}
	if r := s.c.Traffic.Take(); len(r.Load)+len(r.Tasks) > 0 || !slices.Equal(r.Draining, s.draining) {
		s.draining = r.Draining
		if err := s.transmit(ctx, &fromNode{Traffic: &r}); err != nil {
			return err
		}
	}
	if u.Ack == 0 && u.Beat == 0 && u.Hello == nil && len(u.Statuses) == 0 {
		return nil
	}
	return s.transmit(ctx, u)
}

// transmit sends one message.
func (s *clientSession) transmit(ctx context.Context, u *fromNode) error {
	err := s.stream.SendMsg(u)
	if errors.Is(err, io.EOF) {
		<-ctx.Done() // the goroutine of receive returns the reason
		return ctx.Err()
	}
	return clusterport.FromGRPC(err)
}

// changedStatuses returns the statuses that have changed since they were sent in this session, and records them as sent.
func (s *clientSession) changedStatuses() []TaskStatus {
	current := s.c.Agent.Statuses()
	var out []TaskStatus
	for id, st := range current {
		truncateStatus(&st)
		if old, ok := s.sent[id]; !ok || !sameStatus(old, st) {
			out = append(out, TaskStatus{ID: id, Status: st})
			s.sent[id] = st
		}
	}
	for id := range s.sent {
		if _, ok := current[id]; !ok {
			delete(s.sent, id)
		}
	}
	slices.SortFunc(out, func(a, b TaskStatus) int {
		if a.ID < b.ID {
			return -1
		}
		return 1
	})
	return out
}

// open handles a request from a manager in a stream of its own.
func (s *clientSession) open(ctx context.Context, o *open) {
	if take := s.c.Accept[o.Kind]; take != nil {
		s.accept(ctx, o, take)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method("Reverse"))
	if err == nil {
		err = stream.SendMsg(&frame{Stream: o.Stream})
	}
	if err != nil {
		s.c.Log.Debug("stream to a manager failed", "kind", o.Kind, "err", err)
		return
	}
	go func() { // returns when the stream ends
		var f frame
		_ = stream.RecvMsg(&f) // managers send nothing here; it returns when the manager closes the stream
		cancel()
	}()
	err = errs.NotImplementedf("this node cannot answer %q", o.Kind)
	if h := s.c.Streams[o.Kind]; h != nil {
		err = h(ctx, func(v any) error { return s.c.codec.Decode(o.Body, v) },
			func(b []byte) error { return stream.SendMsg(&frame{Data: b}) })
	}
	if ctx.Err() != nil {
		return // a regular end would mean that the data is complete
	}
	if err != nil {
		err = stream.SendMsg(&frame{Err: clusterport.ToWire(err)})
	}
	if err == nil {
		err = stream.CloseSend()
	}
	if err != nil && ctx.Err() == nil {
		s.c.Log.Debug("stream to a manager failed", "kind", o.Kind, "err", err)
	}
	if err == nil {
		<-ctx.Done() // until the manager has read everything
	}
}
