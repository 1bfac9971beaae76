package store

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Store has the replicated state of one manager, and on the leader also observed state (see
// Observe). All methods are safe for concurrent use.
type Store struct {
	rows []Row
	cur  atomic.Pointer[tables]

	mu        sync.Mutex // held by writers; guards gen, followers and the order of publishing
	gen       uint64
	followers map[*Follower]struct{}

	watchMu  sync.Mutex // guards watchers
	watchers map[*watcher]struct{}
}

type watcher struct {
	kinds kindSet
	ch    chan struct{}
}

// kindSet is a bit set of kinds.
type kindSet uint32

func (k kindSet) with(kind Kind) kindSet { return k | 1<<kind }

const everyKind kindSet = 1<<kindLimit - 1

// New returns an empty store with the standard nouns and others.
func New(others ...Row) *Store {
	s := &Store{rows: slices.Concat(nouns, others), watchers: map[*watcher]struct{}{}, followers: map[*Follower]struct{}{}}
	s.cur.Store(newTables(s.rows))
	return s
}

// View returns a consistent and immutable view of all tables. It costs one atomic load.
func (s *Store) View() View { return View{s.cur.Load()} }

// Apply applies an entry and wakes the watchers. index must grow with each call and becomes the
// version of the changed objects. If Apply returns an error, nothing but the index changes. Errors
// are errs.ErrStale, errdefs.ErrAlreadyExists, ErrNotFound or ErrInvalidArgument. They depend only
// on the entries, so they are the same on every manager.
func (s *Store) Apply(index uint64, e Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.apply(index, e)
}

// ApplyAll applies several entries with consecutive numbers and publishes them together, which
// costs little more than one. It returns an error or nil for each entry.
func (s *Store) ApplyAll(entries []Entry) []error {
	if len(entries) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	errs := make([]error, len(entries))
	index := s.cur.Load().index
	if s.applyTogether(index+1, entries) {
		return errs
	}
	for i, e := range entries { // one entry failed, so its changes must be undone
		errs[i] = s.apply(index+1+uint64(i), e)
	}
	return errs
}

// applyTogether applies all entries in one transaction, or none. s.mu must be held.
func (s *Store) applyTogether(index uint64, entries []Entry) bool {
	x := s.begin(index, time.Time{})
	for i, e := range entries {
		x.index, x.now = index+uint64(i), e.At
		if x.apply(e.Changes) != nil {
			return false
		}
	}
	s.publish(x)
	return true
}

// apply applies one entry. s.mu must be held.
func (s *Store) apply(index uint64, e Entry) error {
	x := s.begin(index, e.At)
	if err := x.apply(e.Changes); err != nil {
		state := *s.cur.Load()
		state.index = index
		s.cur.Store(&state)
		return err
	}
	s.publish(x)
	return nil
}

// begin starts a transaction. s.mu must be held.
func (s *Store) begin(index uint64, at time.Time) *tx {
	s.gen++
	x := &tx{tables: *s.cur.Load(), gen: s.gen, now: at, hasFollowers: len(s.followers) > 0}
	x.index = index
	return x
}

// publish makes the tables of a transaction the current ones. s.mu must be held.
func (s *Store) publish(x *tx) {
	t := x.tables
	t.taskChanges.publish()
	t.serviceChanges.publish()
	s.cur.Store(&t)
	s.notify(x.steps)
	s.wake(x.touched)
}

func (s *Store) wake(kinds kindSet) {
	if kinds == 0 {
		return
	}
	s.watchMu.Lock()
	defer s.watchMu.Unlock()
	for w := range s.watchers {
		if w.kinds&kinds == 0 {
			continue
		}
		select {
		case w.ch <- struct{}{}:
		default: // a signal is pending already
		}
	}
}

// Watch returns a channel that is signalled after changes to the given kinds, or to any kind if
// there are none, and a function that ends the watch. Signals carry no data and merge. Call Watch
// before the first View.
func (s *Store) Watch(kinds ...Kind) (<-chan struct{}, func()) {
	w := &watcher{ch: make(chan struct{}, 1)}
	for _, k := range kinds {
		w.kinds = w.kinds.with(k)
	}
	if len(kinds) == 0 {
		w.kinds = everyKind
	}
	s.watchMu.Lock()
	s.watchers[w] = struct{}{}
	s.watchMu.Unlock()
	return w.ch, func() {
		s.watchMu.Lock()
		delete(s.watchers, w)
		s.watchMu.Unlock()
	}
}

// Observation is the observed status of a task.
type Observation struct {
	TaskID string
	Status cluster.Status
}

// Observe sets the observed status of a task, for steps between ASSIGNED and RUNNING that are not
// worth a log entry. Views show the later of the logged and the observed status. Only the leader
// has observed statuses, until it stops leading. Statuses that go back and those of deleted tasks
// are ignored.
func (s *Store) Observe(taskID string, st cluster.Status) {
	s.ObserveAll([]Observation{{taskID, st}})
}

// ObserveAll does the same for many tasks in one transaction.
func (s *Store) ObserveAll(obs []Observation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.begin(s.cur.Load().index, time.Time{})
	for i := range obs {
		x.observe(obs[i].TaskID, obs[i].Status)
	}
	if x.touched != 0 {
		s.publish(x)
	}
}

// ObserveNode sets the observed state of a node, which is UNKNOWN after a change of leader. The
// zero status or a logged change of the state removes it.
func (s *Store) ObserveNode(nodeID string, st cluster.NodeStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.begin(s.cur.Load().index, time.Time{})
	x.observeNode(nodeID, st)
	if x.touched != 0 {
		s.publish(x)
	}
}

// ForgetObserved removes all observed state when this manager stops leading.
func (s *Store) ForgetObserved() {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.begin(s.cur.Load().index, time.Time{})
	x.forget()
	if x.touched != 0 {
		s.publish(x)
	}
}
