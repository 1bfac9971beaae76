// Package keylock provides locks that may be held during I/O. Waiting for one ends with a context.
package keylock

import (
	"context"
	"slices"
	"sync"
)

// Mutex is a mutual exclusion lock. NewMutex creates one.
type Mutex chan struct{}

// NewMutex returns an unlocked Mutex.
func NewMutex() Mutex { return make(Mutex, 1) }

// LockContext locks t, unless ctx ends first.
func (t Mutex) LockContext(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Lock locks t.
func (t Mutex) Lock() { t <- struct{}{} }

// TryLock locks the mutex if it is free, and reports whether it was.
func (t Mutex) TryLock() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock unlocks t.
func (t Mutex) Unlock() { <-t }

// Keyed has a lock for each key. Its zero value is ready to use. Keys that are not locked use no
// memory.
type Keyed struct {
	mu    sync.Mutex
	byKey map[string]*keyed
}

type keyed struct {
	Mutex
	users int // goroutines that hold the lock or wait for it
}

// Lock locks a key, unless ctx ends first, and returns the function that unlocks it.
func (k *Keyed) Lock(ctx context.Context, key string) (unlock func(), err error) {
	k.mu.Lock()
	if k.byKey == nil {
		k.byKey = map[string]*keyed{}
	}
	t := k.byKey[key]
	if t == nil {
		t = &keyed{Mutex: NewMutex()}
		k.byKey[key] = t
	}
	t.users++
	k.mu.Unlock()
	leave := func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if t.users--; t.users == 0 {
			delete(k.byKey, key)
		}
	}
	if err := t.Mutex.LockContext(ctx); err != nil {
		leave()
		return nil, err
	}
	return func() { t.Unlock(); leave() }, nil
}

// LockAll locks several keys. It does so in their sorted order, so that two callers cannot wait for each other.
func (k *Keyed) LockAll(ctx context.Context, keys []string) (unlock func(), err error) {
	var unlocks []func()
	unlockAll := func() {
		for _, unlock := range unlocks {
			unlock()
		}
	}

	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		unlock, err := k.Lock(ctx, key)
		if err != nil {
			unlockAll()
			return nil, err
		}
		unlocks = append(unlocks, unlock)
	}

	return unlockAll, nil
}
