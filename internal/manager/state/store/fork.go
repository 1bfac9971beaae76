package store

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Fork returns an independent store with the same state. Both share unchanged data, so it costs
// little.
func (s *Store) Fork() *Store {
	s.mu.Lock() // cloning a tree writes to the original
	defer s.mu.Unlock()
	x := s.begin(s.cur.Load().index, time.Time{})
	t := &x.tables
	t.specs.own(x.gen)
	t.unread.own(x.gen)
	t.sharing.own(x.gen)
	t.tasks.own(x.gen)
	t.byService.own(x.gen)
	t.byNode.own(x.gen)
	t.byNet.own(x.gen)
	t.loggedTaskStatuses.own(x.gen)
	t.loggedNodeStatuses.own(x.gen)
	for kind, row := range t.byKind {
		if row != nil {
			t.byKind[kind] = row.fork(x.gen)
		}
	}
	t.taskChanges = changeCursor[cluster.Task]{last: &changeList[cluster.Task]{}}
	t.serviceChanges = changeCursor[cluster.Service]{last: &changeList[cluster.Service]{}}
	f := &Store{rows: s.rows, gen: x.gen, watchers: map[*watcher]struct{}{}, followers: map[*Follower]struct{}{}}
	f.cur.Store(t)
	return f
}

func (o *objects[T]) fork(gen uint64) table {
	own := *o
	own.gen = gen
	own.byID.own(gen)
	own.byName.own(gen)
	return &own
}
