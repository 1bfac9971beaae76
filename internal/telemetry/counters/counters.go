// Package counters counts events in the daemon and measures their duration. apiserver/metrics exports the
// sums. daemon creates the Set and passes it on.
package counters

import (
	"slices"
	"sync"
	"time"
)

// Work is a kind of timed operation. Operations of one kind are distinguished by their action.
type Work int

// The kinds of work.
const (
	Containers Work = iota
	Networks
	Images
	Writes // a manager's writes to the Raft log
	Snapshots
	Scheduling // from the creation of a task until it runs
	works      // number of kinds
)

// Event is a kind of event that is counted but not timed.
type Event int

// The kinds of events.
const (
	HealthChecks Event = iota
	HealthChecksFailed
	events // number of kinds
)

// Bounds are the upper bounds of the histogram buckets, in seconds. Longer durations appear only in the sum
// and the count.
var Bounds = [...]float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}

// Times is the histogram of the durations of one kind of work and action.
type Times struct {
	Action  string
	Buckets [len(Bounds)]uint64 // the buckets; not cumulative
	Count   uint64
	Sum     float64 // seconds
}

// Set holds the counters. It is safe for concurrent use. A nil *Set discards everything.
type Set struct {
	mu     sync.Mutex
	times  [works][]Times
	events [events]uint64
}

// Observe records the duration of work that started at began. It is meant to be deferred with time.Now() as the
// argument.
func (s *Set) Observe(w Work, action string, began time.Time) {
	if s == nil {
		return
	}
	took := time.Since(began).Seconds()
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.times[w], func(t Times) bool { return t.Action == action })
	if i < 0 {
		i = len(s.times[w])
		s.times[w] = append(s.times[w], Times{Action: action})
	}
	t := &s.times[w][i]
	t.Count++
	t.Sum += took
	if c, _ := slices.BinarySearch(Bounds[:], took); c < len(Bounds) {
		t.Buckets[c]++
	}
}

// Inc counts an event.
func (s *Set) Inc(e Event) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events[e]++
}

// Times returns the histograms of a kind of work, one for each action.
func (s *Set) Times(w Work) []Times {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.times[w])
}

// Events returns the count of an event.
func (s *Set) Events(e Event) uint64 {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.events[e]
}
