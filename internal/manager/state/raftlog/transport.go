package raftlog

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/limit/keylock"
)

// transport is Raft's network transport. It also records the answers of members to heartbeats.
type transport struct {
	*raft.NetworkTransport
	incoming chan raft.RPC // requests that passed the gate
	repeat   time.Duration // see pipeline
	timeout  time.Duration // timeout of a request
	handling sync.RWMutex  // read-locked while a heartbeat is handled
	log      *slog.Logger

	unreachableAfter time.Duration // see Log.Reaches

	mu        sync.Mutex // guards the fields below
	seen      map[raft.ServerID]contact
	results   map[raft.ServerID]callResults
	pipelines map[raft.ServerID]*pipeline // the newest one for each member
}

// contact is the last answer of a member.
type contact struct {
	answered  time.Time
	lastEntry uint64 // in its log
}

func newTransport(cfg Config, logger hclog.Logger) *transport {
	ctx, cancel := context.WithCancel(context.Background())
	timeout := max(cfg.Tick+cfg.Tick/5, time.Second)
	return &transport{
		seen: map[raft.ServerID]contact{}, pipelines: map[raft.ServerID]*pipeline{}, incoming: make(chan raft.RPC), repeat: 2 * cfg.Tick, timeout: timeout,
		results: map[raft.ServerID]callResults{}, unreachableAfter: unreachableTicks * cfg.Tick, log: cfg.Log,
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  &stream{Listener: cfg.Listener, cfg: cfg, ctx: ctx, cancel: cancel, conns: map[*tracked]struct{}{}},
			MaxPool: 3,
			Timeout: timeout,
			Logger:  logger,
		}),
	}
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.incoming }

// SetHeartbeatHandler implements raft.Transport.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		t.handling.RLock()
		defer t.handling.RUnlock()
		handle(rpc)
	})
}

// Close implements raft.WithClose. It waits for heartbeats that are being handled, because they may write the term
// and Raft's shutdown does not wait for them.
func (t *transport) Close() error {
	t.handling.Lock()
	defer t.handling.Unlock()
	return t.NetworkTransport.Close()
}

// AppendEntries implements raft.Transport. Heartbeats use it.
func (t *transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.NetworkTransport.AppendEntries(id, addr, args, resp)
	t.mu.Lock()
	if err == nil {
		t.seen[id] = contact{time.Now(), resp.LastLog}
	} else if p := t.pipelines[id]; p != nil {
		p.suspect.Store(true)
	}
	t.mu.Unlock()
	return t.record(id, err)
}

// AppendEntriesPipeline implements raft.Transport.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	wrapped := &pipeline{AppendPipeline: p, repeat: t.repeat, patience: 2 * t.timeout, ioLock: keylock.NewMutex(),
		news: make(chan uint64, 1), cancel: cancel, ended: ctx.Done()}
	t.mu.Lock()
	t.pipelines[id] = wrapped
	t.mu.Unlock()
	go wrapped.run(ctx) // ends with Close
	return wrapped, nil
}

// committed sends the commit index to the followers.
func (t *transport) committed(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.pipelines {
		select {
		case <-p.news: // an older index
		default:
		}
		p.news <- index
	}
}

// pipeline sends the commit index to a follower once and soon. Raft sends it with the next entry
// or after CommitTimeout, and then repeatedly, which would be half the work of an idle manager.
// pipeline repeats it rarely, and after a failed heartbeat, since the follower may have restarted.
type pipeline struct {
	raft.AppendPipeline
	repeat   time.Duration
	patience time.Duration // for sending one request
	news     chan uint64   // commit index; capacity 1
	cancel   context.CancelFunc
	ended    <-chan struct{}
	suspect  atomic.Bool // a heartbeat has failed since the last request

	ioLock keylock.Mutex             // held while sending; guards the fields below
	last   raft.AppendEntriesRequest // the last request, as if its entries were in the follower's log already
	at     time.Time                 // when it was sent
	// skippedAt is the time at which the last request was left out.
	skippedAt time.Time
}

// AppendEntries implements raft.AppendPipeline. Requests that are left out need no result, because
// Raft reads results from Consumer.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.ioLock.Lock()
	defer p.ioLock.Unlock()
	// Leave out a request that tells the follower nothing new, unless a heartbeat has failed or a repetition is due.
	if !p.suspect.Swap(false) && len(args.Entries) == 0 && args.PrevLogEntry == p.last.PrevLogEntry &&
		args.LeaderCommitIndex <= p.last.LeaderCommitIndex && time.Since(p.at) < p.repeat {
		// During a transfer of leadership, Raft repeats the request without delay until the
		// follower answers. The pause keeps that from becoming a busy loop.
		if time.Since(p.skippedAt) < time.Millisecond {
			select {
			case <-time.After(time.Millisecond):
			case <-p.ended:
			}
		}
		p.skippedAt = time.Now()
		return nil, nil
	}
	return p.send(args, resp)
}

// send queues a request and updates the state for requests without entries. It fails after a
// timeout, because a full queue also blocks the goroutine of Raft.
func (p *pipeline) send(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	stuck := time.AfterFunc(p.patience, func() { _ = p.AppendPipeline.Close() })
	defer stuck.Stop()
	p.last, p.at = *args, time.Now()
	if n := len(args.Entries); n > 0 {
		p.last.PrevLogEntry, p.last.PrevLogTerm = args.Entries[n-1].Index, args.Entries[n-1].Term
		p.last.Entries = nil
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// run sends the commit index if the next entry does not.
func (p *pipeline) run(ctx context.Context) {
	for {
		select {
		case index := <-p.news:
			p.commit(index)
		case <-ctx.Done():
			return
		}
	}
}

func (p *pipeline) commit(index uint64) {
	p.ioLock.Lock()
	defer p.ioLock.Unlock()
	if index <= p.last.LeaderCommitIndex || index > p.last.PrevLogEntry {
		return // the follower knows it, or does not have the entry yet
	}
	args := p.last
	args.LeaderCommitIndex = index
	_, _ = p.send(&args, new(raft.AppendEntriesResponse)) // Raft detects broken connections itself
}

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.cancel()
	return p.AppendPipeline.Close()
}

func (t *transport) contact(id raft.ServerID) contact {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.seen[id]
}

func (t *transport) forget(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.seen, id)
	delete(t.results, id)
	delete(t.pipelines, id)
}

// stream is a raft.StreamLayer with the listener and the dialer of the daemon. Close closes all
// connections that it has opened.
type stream struct {
	net.Listener
	cfg    Config
	ctx    context.Context // for dialling; ends with Close
	cancel context.CancelFunc

	mu     sync.Mutex // guards the fields below
	conns  map[*tracked]struct{}
	closed bool
}

type tracked struct {
	net.Conn
	stream *stream
}

func (t *tracked) Close() error {
	t.stream.mu.Lock()
	delete(t.stream.conns, t)
	t.stream.mu.Unlock()
	return t.Conn.Close()
}

func (s *stream) track(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	t := &tracked{c, s}
	s.mu.Lock()
	closed := s.closed
	if !closed {
		s.conns[t] = struct{}{}
	}
	s.mu.Unlock()
	if closed {
		c.Close()
		return nil, net.ErrClosed
	}
	return t, nil
}

func (s *stream) Accept() (net.Conn, error) { return s.track(s.Listener.Accept()) }

func (s *stream) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	return s.track(s.cfg.Dial(ctx, string(addr)))
}

func (s *stream) Close() error {
	s.cancel()
	s.mu.Lock()
	conns := s.conns
	s.conns, s.closed = map[*tracked]struct{}{}, true
	s.mu.Unlock()
	err := s.Listener.Close()
	for t := range conns {
		t.Conn.Close()
	}
	return err
}

// Addr returns the address that other members use.
func (s *stream) Addr() net.Addr { return advertised(s.cfg.Addr) }

type advertised string

func (advertised) Network() string  { return "tcp" }
func (a advertised) String() string { return string(a) }
