package raftlog

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// maxGather limits how long a frame waits for more proposals.
const maxGather = 2 * time.Millisecond

// enqueueWait limits how long Raft may take to accept a frame.
const enqueueWait = 5 * time.Second

// ErrLost is returned by Propose if this manager stopped leading before the write was confirmed.
// The write may have succeeded. ErrLost is also an errs.ErrNotLeader.
var ErrLost error = lostError{}

type lostError struct{}

func (lostError) Error() string {
	return "leadership was lost before the write was confirmed; it may have been made"
}

func (lostError) Is(target error) bool { return target == errs.ErrNotLeader }

// proposal is an entry that is being written.
type proposal struct {
	entry  []byte
	read   store.Entry // decoded form of entry
	answer chan error  // capacity 1
}

// queue contains proposals that are not in a frame yet.
type queue struct {
	enough chan struct{} // signals that wanted proposals are waiting; capacity 1

	mu      sync.Mutex // guards the fields below
	waiting []*proposal
	wanted  int
	closed  bool
}

func newQueue() *queue { return &queue{enough: make(chan struct{}, 1), wanted: 1} }

// add adds a proposal. It returns false if the queue is closed.
func (q *queue) add(p *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	if q.waiting = append(q.waiting, p); len(q.waiting) >= q.wanted {
		q.signal()
	}
	return true
}

func (q *queue) signal() {
	select {
	case q.enough <- struct{}{}:
	default:
	}
}

// want makes the queue signal enough when n proposals are waiting.
func (q *queue) want(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case <-q.enough: // was for another number
	default:
	}
	if q.wanted = n; len(q.waiting) >= n {
		q.signal()
	}
}

// nextFrame removes the proposals of the next frame from the queue.
func (q *queue) nextFrame() (group []*proposal) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, size := 0, 0
	for n < len(q.waiting) && n < maxInFrame && size < maxFrame {
		size += len(q.waiting[n].entry)
		n++
	}
	group, q.waiting = q.waiting[:n:n], q.waiting[n:]
	return group
}

func (q *queue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting)
}

// close closes the queue and returns the waiting proposals.
func (q *queue) close() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	return q.waiting
}

// Propose writes changes as one entry. It returns after a majority has the entry and this
// manager's store has applied it. Errors are ErrNotLeader if nothing was written, ErrLost, those
// of Config.Admit and store.Apply, and those of ctx, after which the write may still succeed.
func (l *Log) Propose(ctx context.Context, changes ...store.Change) error {
	if !l.IsLeader() {
		return errs.ErrNotLeader
	}
	defer l.cfg.Measured.Observe(counters.Writes, "", time.Now())
	if l.cfg.Admit == nil {
		return l.write(ctx, changes)
	}
	return l.cfg.Admit(ctx, changes, func(ctx context.Context) error { return l.write(ctx, changes) })
}

func (l *Log) write(ctx context.Context, changes []store.Change) error {
	entry, err := l.cfg.Store.Encode(store.Entry{At: time.Now(), Changes: changes})
	if err != nil {
		return err
	}
	read, err := l.cfg.Store.Decode(entry)
	if err != nil { // in the log, an entry that cannot be decoded would stop every manager
		return err
	}
	p := &proposal{entry: entry, read: read, answer: make(chan error, 1)}
	if !l.proposals.add(p) {
		return errs.ErrNotLeader
	}
	select {
	case err := <-p.answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// batch combines proposals into frames and writes one frame at a time. A frame costs three disk
// writes and two messages, whatever it contains. Writers that were just answered may write again
// at once, so batch waits for them, but no longer than a frame takes. On a busy log every frame
// then contains the proposals of all writers, and a single writer never waits.
func (l *Log) batch(ctx context.Context) {
	defer func() {
		for _, p := range l.proposals.close() {
			p.answer <- errs.ErrNotLeader
		}
	}()
	writers, patience := 1, time.Duration(0)
	for l.gather(ctx, writers, patience) {
		group := l.proposals.nextFrame()
		entries, read := make([][]byte, len(group)), make([]store.Entry, len(group))
		for i, p := range group {
			entries[i], read[i] = p.entry, p.read
		}
		data := encodeFrame(entries)
		l.fsm.proposed.Store(&frame{data, read})
		start := time.Now()
		l.answer(group, l.raft.Apply(data, enqueueWait))
		writers, patience = len(group)+l.proposals.len(), min(time.Since(start), maxGather)
	}
}

// gather waits for the first proposal, and then for as many as there are writers, up to patience.
// It returns false if ctx has ended. Followers learn the commit index with the next frame. If no
// proposal arrives within maxGather, gather sends the index separately.
func (l *Log) gather(ctx context.Context, writers int, patience time.Duration) bool {
	l.proposals.want(1)
	idle := time.AfterFunc(maxGather, func() { l.transport.committed(l.raft.CommitIndex()) })
	defer idle.Stop()
	select {
	case <-l.proposals.enough:
		idle.Stop()
	case <-ctx.Done():
		return false
	}
	if patience <= 0 || l.proposals.len() >= writers {
		return true
	}
	l.proposals.want(writers)
	timeout := time.NewTimer(patience)
	defer timeout.Stop()
	select {
	case <-l.proposals.enough:
	case <-timeout.C:
	case <-ctx.Done():
		return false
	}
	return true
}

// answer waits until a frame is applied, and gives each of its proposals its result.
func (l *Log) answer(group []*proposal, f raft.ApplyFuture) {
	err := l.wait(f)
	var results []error
	if err == nil {
		results, _ = f.Response().([]error)
		if len(results) != len(group) {
			err = errors.New("the number of results differs from the number of proposed entries")
		}
	}
	for i, p := range group {
		if err != nil {
			p.answer <- err
		} else {
			p.answer <- results[i]
		}
	}
}

// wait returns the result of a Raft future.
func (l *Log) wait(f raft.Future) error {
	// Raft never answers the futures that are in its queues when it shuts down. Each has a field that ends the wait
	// then, but Raft sets it only for its own, and the type is not exported.
	if down := reflect.Indirect(reflect.ValueOf(f)).FieldByName("ShutdownCh"); down.IsValid() {
		down.Set(reflect.ValueOf(l.down))
	}

	return translate(f.Error())
}

// translate converts errors of Raft.
func translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return errs.ErrNotLeader
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrAbortedByRestore):
		return ErrLost
	}
	return err
}
