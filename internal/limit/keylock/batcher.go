package keylock

import "sync"

// Batcher combines items that are added while a call is running into one call. Some kernel
// operations take tens of milliseconds and hold a global lock, no matter how many items they
// handle.
type Batcher[T any] struct {
	do func([]T) error

	ioLock Mutex      // held while do runs
	mu     sync.Mutex // guards next
	next   *batch[T]
}

// NewBatcher returns a Batcher that calls do.
func NewBatcher[T any](do func([]T) error) *Batcher[T] {
	return &Batcher[T]{do: do, ioLock: NewMutex()}
}

type batch[T any] struct {
	items []T
	done  bool // guarded by Batcher.ioLock
	err   error
}

// Add waits until do was called with item and others, and returns the error of that call.
func (g *Batcher[T]) Add(item T) error {
	g.mu.Lock()
	if g.next == nil {
		g.next = &batch[T]{}
	}
	b := g.next
	b.items = append(b.items, item)
	g.mu.Unlock()

	g.ioLock.Lock()
	defer g.ioLock.Unlock()
	if !b.done {
		g.mu.Lock()
		g.next = nil // later items start a new batch
		g.mu.Unlock()
		b.err = g.do(b.items)
		b.done = true
	}
	return b.err
}
