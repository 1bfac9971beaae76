package engine

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
)

// copySessions are the clients that read or write a container's files. They hold the container's
// lock only until the files are mounted for them: a stop or a removal does not wait for a slow
// client. A start waits for those that write, since two mounts of one layer must not both be written
// to.
type copySessions struct {
	mu  sync.Mutex
	all map[*copySession]struct{}
}

// copySession is one client's access to a container's files.
type copySession struct {
	users    *rootfs.Users // of the view; nil for the host's
	writes   bool
	received atomic.Int64 // bytes that came from the client
	cancel   context.CancelCauseFunc
	done     chan struct{}
}

// copyStall is how long a start waits for a client that sends nothing.
const copyStall = 10 * time.Second

// begin adds a session, for which the caller holds the container's lock. The caller calls end when
// the client is served.
func (s *copySessions) begin(ctx context.Context, writes bool) (_ context.Context, session *copySession, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	session = &copySession{writes: writes, cancel: cancel, done: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[*copySession]struct{}{}
	}
	s.all[session] = struct{}{}
	return ctx, session, func() {
		s.mu.Lock()
		delete(s.all, session)
		s.mu.Unlock()
		cancel(nil)
		close(session.done)
	}
}

// end ends all sessions, because the container is removed.
func (s *copySessions) end(containerID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for session := range s.all {
		session.cancel(errs.NotFoundf("No such container: %s", containerID))
	}
}

// awaitWriters waits until no session writes. A session whose client sends nothing for stall is canceled.
func (s *copySessions) awaitWriters(ctx context.Context, stall time.Duration) error {
	s.mu.Lock()
	var writers []*copySession
	for session := range s.all {
		if session.writes {
			writers = append(writers, session)
		}
	}
	s.mu.Unlock()
	for _, session := range writers {
		if err := session.await(ctx, stall); err != nil {
			return err
		}
	}
	return nil
}

// await waits for the end of the session, or cancels it if its client sends nothing for stall.
func (s *copySession) await(ctx context.Context, stall time.Duration) error {
	for {
		before := s.received.Load()
		select {
		case <-s.done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(stall):
			if s.received.Load() == before {
				s.cancel(errs.Unavailablef("the container was started, and no data had arrived for %v", stall))
				return nil
			}
		}
	}
}

// reader returns the client's stream. Once the session has been ended, it returns no more data.
func (s *copySession) reader(ctx context.Context, r io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		n, err := r.Read(p)
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		s.received.Add(int64(n))
		return n, err
	})
}

type readerFunc func([]byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
