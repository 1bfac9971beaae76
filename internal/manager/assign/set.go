package assign

import (
	"bytes"
	"slices"
	"sort"

	"github.com/skep-dev/skep/internal/nodeapi"
)

type key struct {
	kind nodeapi.ItemKind
	id   string
}

// itemSet is a set of items with the history of its changes, so that a node that has an earlier
// generation gets only the difference.
type itemSet struct {
	pass  uint64 // the current pass
	items map[key]*setItem
	log   []*Item // the last changes, oldest first
	gen   uint64  // the number of changes
}

type setItem struct {
	wire   *Item
	inputs any    // a struct of inputs.go
	pass   uint64 // the last pass in which put was called for it
}

// put adds or changes an item. It calls body only if the inputs differ from those of the last pass. It is not
// a method, so that an unchanged item needs no allocation for its inputs.
func put[Inputs comparable](s *itemSet, k key, in Inputs, body func() []byte) {
	it := s.items[k]
	if it != nil {
		if last, ok := it.inputs.(Inputs); ok && last == in {
			it.pass = s.pass
			return
		}
	}
	b := body()
	if b == nil {
		return
	}
	if it != nil && bytes.Equal(it.wire.Body, b) {
		it.inputs, it.pass = in, s.pass
		return
	}
	w := &Item{Kind: k.kind, ID: k.id, Body: b}
	w.mark = markOf(w)
	s.items[k] = &setItem{wire: w, inputs: in, pass: s.pass}
	s.change(w)
}

// sweep removes the items that put was not called for in this pass, and shortens the history.
func (s *itemSet) sweep() {
	for k, it := range s.items {
		if it.pass != s.pass {
			delete(s.items, k)
			s.change(&Item{Kind: k.kind, ID: k.id})
		}
	}
	// A history much longer than the set is no cheaper to send than the set. It is cut only at twice the length to keep,
	// so that it is seldom copied.
	if logLen := len(s.items) + 64; len(s.log) > 2*logLen {
		s.log = slices.Clone(s.log[len(s.log)-logLen:])
	}
}

func (s *itemSet) change(w *Item) {
	s.log = append(s.log, w)
	s.gen++
}

// since returns the changes after a generation, or false if the history does not reach back that far.
func (s *itemSet) since(gen uint64) ([]*Item, bool) {
	n := s.gen - gen
	if n > uint64(len(s.log)) {
		return nil, false
	}
	return s.log[uint64(len(s.log))-n:], true
}

// all returns all items, in no particular order.
func (s *itemSet) all() []*Item {
	out := make([]*Item, 0, len(s.items))
	for _, it := range s.items {
		out = append(out, it.wire)
	}
	return out
}

func sortItems(items []*Item) {
	sort.Slice(items, func(i, j int) bool {
		if items[i].Kind != items[j].Kind {
			return items[i].Kind < items[j].Kind
		}
		return items[i].ID < items[j].ID
	})
}
