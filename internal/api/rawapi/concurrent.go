package rawapi

import (
	"cmp"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Through ssh, each request costs a round trip. So a deploy sends independent requests concurrently, but few: by
// default, sshd allows ten connections for a login.

// Concurrently runs all functions to their end, and returns the first error in the order of the arguments.
func Concurrently(calls ...func() error) error {
	failures := make([]error, len(calls))
	var group sync.WaitGroup
	for i, call := range calls {
		group.Go(func() { failures[i] = call() })
	}
	group.Wait()
	return cmp.Or(failures...)
}

// FilterConcurrently returns the items for which keep is true, in their order. It makes up to limit calls at a time.
func FilterConcurrently[T any](items []T, limit int, keep func(T) bool) (matches []T) {
	results := make([]bool, len(items))
	var group errgroup.Group
	group.SetLimit(limit)
	for i, item := range items {
		group.Go(func() error {
			results[i] = keep(item)
			return nil
		})
	}
	_ = group.Wait() // no call fails
	for i, item := range items {
		if results[i] {
			matches = append(matches, item)
		}
	}
	return matches
}
