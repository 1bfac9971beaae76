// Package audit records requests that changed something or were refused: in the journal, as events, and in the
// state of the swarm, which has the records of all managers.
package audit

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/eventbus"
	"github.com/skep-dev/skep/internal/front/access"
)

const (
	batchTime  = time.Second // records of this time become one entry of the Raft log
	retryTime  = 5 * time.Second
	endTime    = time.Second // to write the last records when the daemon stops
	maxPending = 10_000      // records that wait, as many as the swarm keeps; then the oldest are left out
	maxBatch   = 500
	// A client that signs in or is refused again and again, such as a monitoring program, is recorded once in this
	// time.
	repeatTime = 10 * time.Minute
	maxRefused = 1000
)

// Log records requests. Record does not wait for the swarm.
type Log struct {
	node      string
	publish   func(events.Type, events.Action, events.Actor)
	replicate func(context.Context, []cluster.Audited) error
	log       *slog.Logger
	wake      chan struct{}

	mu      sync.Mutex
	pending []cluster.Audited
	lost    int
	refused map[string]time.Time // when a sign-in or a refusal was recorded last

	lastUser atomic.Pointer[user]
}

// user is a result of access.UserName.
type user struct {
	from, name string
	at         time.Time
}

// userName is access.UserName, which reads /etc/passwd, without doing so for each of a client's many requests.
func (l *Log) userName(from string) string {
	u := l.lastUser.Load()
	if u == nil || u.from != from || time.Since(u.at) > batchTime {
		u = &user{from, access.UserName(from), time.Now()}
		l.lastUser.Store(u)
	}
	return u.name
}

// New returns a log of a host. replicate writes records to the state of the swarm. On a node that is not a manager
// it does nothing.
func New(node string, publish func(events.Type, events.Action, events.Actor), replicate func(context.Context, []cluster.Audited) error, log *slog.Logger) *Log {
	return &Log{node: node, publish: publish, replicate: replicate, log: log, wake: make(chan struct{}, 1), refused: map[string]time.Time{}}
}

// Record adds a request.
func (l *Log) Record(r cluster.Audited) {
	if (r.Status == 401 || r.Status == 403 || signIn(r)) && l.repeated(r) {
		return
	}
	r.Node, r.From = l.node, l.userName(r.From)
	l.journal(r)
	l.publish(eventbus.Audit, events.Action(r.Method), events.Actor{ID: r.Path, Attributes: map[string]string{
		"client": r.Client, "from": r.From, "object": r.Object, "status": strconv.Itoa(r.Status), "error": r.Error, "node": r.Node,
	}})
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) == maxPending {
		l.pending, l.lost = l.pending[1:], l.lost+1
	}
	l.pending = append(l.pending, r)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// journal logs a record. It calls the handler itself, because Logger.Info also walks the stack.
func (l *Log) journal(r cluster.Audited) {
	ctx, h := context.Background(), l.log.Handler()
	if !h.Enabled(ctx, slog.LevelInfo) {
		return
	}
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "API request", 0)
	line.AddAttrs(slog.String("client", r.Client), slog.String("from", r.From), slog.String("method", r.Method), slog.String("path", r.Path), slog.Int("status", r.Status))
	if r.Object != "" {
		line.AddAttrs(slog.String("object", r.Object))
	}
	if r.Error != "" {
		line.AddAttrs(slog.String("err", r.Error))
	}
	_ = h.Handle(ctx, line) // as Logger does
}

// signIn reports whether a record is of an attempt to sign in to the dashboard.
func signIn(r cluster.Audited) bool { return strings.HasPrefix(r.Path, "/ui/") }

// repeated reports whether a client has sent the same request a short time ago. Otherwise any client could push all
// other records out of the log.
func (l *Log) repeated(r cluster.Audited) bool {
	from, _, err := net.SplitHostPort(r.From)
	if err != nil {
		from = r.From
	}
	key := r.Client + "\n" + from
	if signIn(r) {
		key += "\n" + strconv.Itoa(r.Status) + " " + r.Object
	} else if r.Status == 403 {
		kind, _, _ := strings.Cut(strings.TrimPrefix(r.Path, "/"), "/")
		key += "\n" + r.Method + " " + kind
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.refused[key]) < repeatTime {
		return true
	}
	if len(l.refused) >= maxRefused {
		clear(l.refused)
	}
	l.refused[key] = time.Now()
	return false
}

// Run replicates the records until ctx ends.
func (l *Log) Run(ctx context.Context) error {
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
			write, cancel := context.WithCancel(ctx)
			if ctx.Err() != nil {
				write, cancel = context.WithTimeout(context.WithoutCancel(ctx), endTime)
			}
			err := l.replicate(write, batch)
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
			return nil
		}
	}
}

// take removes the oldest records and returns them.
func (l *Log) take() []cluster.Audited {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost > 0 {
		l.log.Warn("the replicated audit log lacks records, which only this journal has", "records", l.lost)
		l.lost = 0
	}
	batch := l.pending[:min(len(l.pending), maxBatch)]
	if l.pending = l.pending[len(batch):]; len(l.pending) == 0 {
		l.pending = nil // frees the array
	}
	return batch
}
