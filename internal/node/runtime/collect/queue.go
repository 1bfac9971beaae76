package collect

import (
	"context"
	"sync"
)

// queue buffers lines for a collector, up to limit bytes. An empty queue accepts a line of any size.
type queue struct {
	limit int
	ready chan struct{} // signals that a line was added, or the queue was closed
	room  chan struct{} // signals that a line was removed

	mu     sync.Mutex
	lines  []line
	size   int
	closed bool
}

// lineOverhead is added to the size of each line, so that empty lines count too.
const lineOverhead = 64

func newQueue(limit int) *queue {
	return &queue{limit: limit, ready: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// put adds a line and reports whether there was room for it.
func (q *queue) put(l line) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	size := lineOverhead + len(l.text)
	if len(q.lines) > 0 && q.size+size > q.limit {
		return false
	}
	q.lines = append(q.lines, l)
	q.size += size
	wake(q.ready)
	return true
}

// get waits for a line. It returns false if the queue is closed and empty, or ctx ends.
func (q *queue) get(ctx context.Context) (line, bool) {
	for {
		q.mu.Lock()
		if len(q.lines) > 0 {
			l := q.lines[0]
			q.lines[0] = line{}
			q.lines = q.lines[1:]
			q.size -= lineOverhead + len(l.text)
			q.mu.Unlock()
			wake(q.room)
			return l, true
		}
		closed := q.closed
		q.mu.Unlock()
		if closed {
			return line{}, false
		}
		select {
		case <-q.ready:
		case <-ctx.Done():
			return line{}, false
		}
	}
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	wake(q.ready)
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
