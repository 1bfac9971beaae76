package store

import (
	"slices"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/cluster"
)

// ObjectChange is an object in an older and in a newer view. Old is nil for a new object, and New for a
// deleted one.
type ObjectChange[T any] struct{ Old, New *T }

// changeList contains the objects of a table that one transaction has written, and points to the list
// of the next one. The holder of an old view finds later changes at a cost that depends only on their
// number. Lists that no view refers to are garbage-collected.
type changeList[T any] struct {
	objects []ObjectChange[T]
	next    atomic.Pointer[changeList[T]]
}

// changeCursor is the position of a table in its chain of change lists.
type changeCursor[T any] struct {
	last    *changeList[T]    // of the last transaction that changed the table
	pending []ObjectChange[T] // of the current transaction
}

func (t *changeCursor[T]) add(was, is *T) { t.pending = append(t.pending, ObjectChange[T]{was, is}) }

// publish ends a transaction.
func (t *changeCursor[T]) publish() {
	if len(t.pending) > 0 {
		m := &changeList[T]{objects: t.pending}
		t.last.next.Store(m)
		t.last, t.pending = m, nil
	}
}

// since returns the objects that differ from an older state of the table, in the order of their
// first change. known is false if the chain of change lists does not lead from older to t.
func (t changeCursor[T]) since(older changeCursor[T], id func(*T) string) (changes []ObjectChange[T], known bool) {
	n := 0
	for m := older.last; m != t.last; n += len(m.objects) {
		if m = m.next.Load(); m == nil {
			return nil, false
		}
	}
	if n == 0 {
		return nil, true
	}
	changes = make([]ObjectChange[T], 0, n)
	indexOf := make(map[string]int, n) // in changes, by id
	for m := older.last; m != t.last; {
		m = m.next.Load()
		for _, o := range m.objects {
			obj := o.New
			if obj == nil {
				obj = o.Old
			}
			if i, known := indexOf[id(obj)]; known {
				changes[i].New = o.New
			} else {
				indexOf[id(obj)] = len(changes)
				changes = append(changes, o)
			}
		}
	}
	return slices.DeleteFunc(changes, func(m ObjectChange[T]) bool { return m.Old == m.New }), true
}

// Valid reports whether v was returned by a store. The zero View has no tables.
func (v View) Valid() bool { return v.tables != nil }

// TasksSince returns the tasks that differ from an older view, in the order of their first change.
// known is false if the state was replaced in between.
func (t *tables) TasksSince(older View) (changes []ObjectChange[cluster.Task], known bool) {
	if !older.Valid() {
		return nil, false
	}
	return t.taskChanges.since(older.taskChanges, func(t *cluster.Task) string { return t.ID })
}

// ServicesSince does the same for services.
func (t *tables) ServicesSince(older View) (changes []ObjectChange[cluster.Service], known bool) {
	if !older.Valid() {
		return nil, false
	}
	return t.serviceChanges.since(older.serviceChanges, func(s *cluster.Service) string { return s.ID })
}

// Diff compares two lists of a table, which must be sorted by ID. It returns the objects that were added
// or changed, and those that were deleted. Objects are compared by pointer, because stored objects are
// never modified.
func Diff[T any](old, current []*T, id func(*T) string) (changed, deleted []*T) {
	if len(old) == len(current) && (len(current) == 0 || &old[0] == &current[0]) {
		return nil, nil // the same list
	}
	for _, o := range current {
		for len(old) > 0 && old[0] != o && id(old[0]) < id(o) {
			deleted = append(deleted, old[0])
			old = old[1:]
		}
		switch {
		case len(old) > 0 && old[0] == o:
			old = old[1:]
		case len(old) > 0 && id(old[0]) == id(o):
			old = old[1:]
			changed = append(changed, o)
		default:
			changed = append(changed, o)
		}
	}
	return changed, append(deleted, old...)
}
