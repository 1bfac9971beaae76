// Package audit records requests that changed something, read secrets or were refused: in the journal, as events, and
// in the state of the swarm, which has the records of all managers.
package audit

import (
	"context"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	batchTime      = time.Second // records within this time become one entry of the Raft log
	retryTime      = 5 * time.Second
	endTime        = time.Second // to write the last records when the daemon stops
	maxPending     = 10_000      // records that wait for replication, as many as the swarm keeps
	trimmedPending = 9_000       // records that remain after maxPending was reached; clients get equal shares of them
	maxBatch       = 500
)

// Log records requests. Record does not wait for the swarm.
type Log struct {
	node      string
	publish   func(events.Type, events.Action, events.Actor)
	replicate func(context.Context, []skepapi.Audited) error
	log       *slog.Logger
	wake      chan struct{}
	repeats   folder

	mu      sync.Mutex
	pending []skepapi.Audited
	full    bool // records were dropped since the last take

	lastUser atomic.Pointer[user]
}

// user is a result of access.UserName.
type user struct {
	from, name string
	at         time.Time
}

// userName is access.UserName with a cache of the last result for batchTime, so that a client's many requests do not
// each read /etc/passwd.
func (l *Log) userName(from string) string {
	u := l.lastUser.Load()
	if u == nil || u.from != from || time.Since(u.at) > batchTime {
		u = &user{from, access.UserName(from), time.Now()}
		l.lastUser.Store(u)
	}
	return u.name
}

// New returns a log of a host. replicate writes records to the state of the swarm. On a node that is not a manager
// replicate does nothing.
func New(node string, publish func(events.Type, events.Action, events.Actor), replicate func(context.Context, []skepapi.Audited) error, log *slog.Logger) *Log {
	return &Log{node: node, publish: publish, replicate: replicate, log: log, wake: make(chan struct{}, 1)}
}

// Record adds a request. The repetitions of a failure, a sign-in or a read are only counted, and reported together.
func (l *Log) Record(r skepapi.Audited) {
	mayRepeat := r.Status >= http.StatusBadRequest || grants.IsSignIn(&r) || isRead(&r)
	if mayRepeat && l.repeats.fold(r, time.Now()) {
		return
	}
	l.add(r)
}

// add writes a record to the journal, publishes it as an event and queues it for replication. If the queue is full,
// some records in it are replaced by notes that count them.
func (l *Log) add(r skepapi.Audited) {
	r.Node, r.From = l.node, l.userName(r.From)
	l.journal(r)
	l.publish(eventbus.Audit, events.Action(r.Method), events.Actor{ID: r.Path, Attributes: map[string]string{
		"client": r.Client, "from": r.From, "object": r.Object, "status": strconv.Itoa(r.Status), "error": r.Error, "node": r.Node,
	}})
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) >= maxPending {
		remain, dropped := grants.Split(l.pending, grants.Surplus(l.pending, trimmedPending))
		l.pending, l.full = append(grants.Notes(dropped), remain...), true
	}
	l.pending = append(l.pending, r)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// journal logs a record. It calls the handler itself, because Logger.Info also walks the stack.
func (l *Log) journal(r skepapi.Audited) {
	ctx, h := context.Background(), l.log.Handler()
	if !h.Enabled(ctx, slog.LevelInfo) {
		return
	}
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "API request", 0) // 0: no program counter
	line.AddAttrs(slog.String("client", r.Client), slog.String("from", r.From), slog.String("method", r.Method), slog.String("path", r.Path), slog.Int("status", r.Status))
	if r.Object != "" {
		line.AddAttrs(slog.String("object", r.Object))
	}
	if r.Error != "" {
		line.AddAttrs(slog.String("err", r.Error))
	}
	_ = h.Handle(ctx, line) // as Logger does
}

// Run reports repetitions and replicates the records until ctx ends.
func (l *Log) Run(ctx context.Context) error {
	writing, stop := context.WithCancel(context.WithoutCancel(ctx)) // ends after the last sweep
	var writer sync.WaitGroup
	writer.Go(func() { l.write(writing) })
	for last := false; !last; {
		select {
		case <-wakeup.After(sweepTime):
		case <-ctx.Done():
			last = true
		}
		for _, r := range l.repeats.sweep(time.Now(), last) {
			l.add(r)
		}
	}
	stop()
	writer.Wait()
	return nil
}

// write replicates the records until ctx ends.
func (l *Log) write(ctx context.Context) {
	wait := func(d time.Duration) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	for {
		select {
		case <-l.wake:
		case <-ctx.Done():
		}
		wait(batchTime)
		for batch := l.take(); len(batch) > 0; {
			batchCtx, cancel := context.WithCancel(ctx)
			if ctx.Err() != nil { // the daemon is stopping: each remaining batch still gets endTime
				batchCtx, cancel = context.WithTimeout(context.WithoutCancel(ctx), endTime)
			}
			err := l.replicate(batchCtx, batch)
			cancel()
			if err == nil {
				batch = l.take()
				continue
			}
			if ctx.Err() != nil {
				break
			}
			l.log.Debug("cannot replicate the audit log, will retry", "err", err)
			wait(retryTime)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// take removes the oldest pending records, at most maxBatch, and returns them.
func (l *Log) take() []skepapi.Audited {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.full {
		l.log.Warn("the replicated audit log lacks records, which only this journal has")
		l.full = false
	}
	batch := l.pending[:min(len(l.pending), maxBatch)]
	if l.pending = l.pending[len(batch):]; len(l.pending) == 0 {
		l.pending = nil // frees the array
	}
	return batch
}
