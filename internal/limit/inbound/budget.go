package inbound

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// Budget limits the resources that slow clients hold: idle connections, incomplete requests and
// unread answers. If the limit is reached, the client that has held its resources longest is
// disconnected, but not before Grace. Clients that are only slow because their host is busy are
// done by then.
type Budget struct {
	Max   int64 // in total, in the caller's unit
	Grace time.Duration

	mu           sync.Mutex
	held         int64
	reservations list.List     // sorted by age, the oldest first
	released     chan struct{} // closed when resources are released; nil if no caller waits
}

type reservation struct {
	n       int64
	since   time.Time
	evict   func()
	element *list.Element // nil after the release
}

// Take reserves n until release is called. If necessary, it waits for free resources until ctx ends. evict is
// called if another client gets the resources. A single client counts for a quarter of the limit at most, so
// that a large request need not wait until all others are done.
func (p *Budget) Take(ctx context.Context, n int64, evict func()) (release func(), err error) {
	wanted := &reservation{n: min(n, max(p.Max/4, 1)), evict: evict}
	for {
		wait, released := p.reserve(wanted)
		if released == nil { // reserved
			return func() {
				p.mu.Lock()
				defer p.mu.Unlock()
				p.drop(wanted)
			}, nil
		}
		select {
		case <-released:
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// reserve releases the resources of old clients until there is enough for wanted. If that is not possible yet,
// it returns how long to wait, and a channel that is closed when resources are released.
func (p *Budget) reserve(wanted *reservation) (wait time.Duration, released <-chan struct{}) {
	var evicted []*reservation
	defer func() {
		for _, s := range evicted {
			s.evict()
		}
	}()
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.held+wanted.n > p.Max && p.reservations.Len() > 0 {
		oldest := p.reservations.Front().Value.(*reservation)
		if wait = p.Grace - time.Since(oldest.since); wait > 0 {
			if p.released == nil {
				p.released = make(chan struct{})
			}
			return wait, p.released
		}
		p.drop(oldest)
		evicted = append(evicted, oldest)
	}
	wanted.since = time.Now()
	wanted.element = p.reservations.PushBack(wanted)
	p.held += wanted.n
	return 0, nil
}

// drop releases a reservation. It is idempotent.
func (p *Budget) drop(s *reservation) {
	if s.element == nil {
		return
	}
	p.reservations.Remove(s.element)
	s.element = nil
	p.held -= s.n
	if p.released != nil {
		close(p.released)
		p.released = nil
	}
}
