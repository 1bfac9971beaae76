package store

import (
	"fmt"
	"slices"
	"sync"

	"github.com/skep-dev/skep/internal/errs"
)

// table has the objects of one noun.
type table interface {
	// blank returns a new object.
	blank() any
	// object returns the object with an id. If there is none, it returns a nil pointer.
	object(id string) any
	// write applies one change.
	write(x *tx, c *Change) error
	// save calls put with the logged form of every object.
	save(t *tables, put func(id string, obj any))
	// load adds an object from a snapshot.
	load(x *tx, id string, b []byte) error
	// summaries returns the description of each object for events.
	summaries() []*Summary
	// fork returns a copy of the table for another store.
	fork(gen uint64) table
}

// keyed is an object with its id or name.
type keyed struct {
	key string
	obj any
}

// newKeyedIndex is neither generic nor inlined, for the reason given at tree.
//
//go:noinline
func newKeyedIndex() index[keyed] { return newIndex(func(a, b keyed) bool { return a.key < b.key }) }

// objects is the table of one noun. Only the transaction gen may change it in place.
type objects[T any] struct {
	noun         *Noun[T]
	gen          uint64
	byID, byName index[keyed]
	all          *listing[T]
}

// listing is the content of a table as a list. The first reader creates it, and later ones share
// it, since most tables do not change from one view to the next.
type listing[T any] struct {
	once sync.Once
	list []*T
}

// of returns the list. The first call builds it from the size objects that each passes to add.
func (l *listing[T]) of(size int, each func(add func(*T))) []*T {
	l.once.Do(func() {
		out := make([]*T, 0, size)
		each(func(o *T) { out = append(out, o) })
		l.list = slices.Clip(out)
	})
	return l.list
}

func newObjects[T any](n *Noun[T]) *objects[T] {
	return &objects[T]{noun: n, byID: newKeyedIndex(), byName: newKeyedIndex(), all: &listing[T]{}}
}

func (o *objects[T]) get(id string) *T {
	k, _ := o.byID.bt.Get(keyed{key: id})
	obj, _ := k.obj.(*T)
	return obj
}

func (o *objects[T]) named(name string) *T {
	if name == "" {
		return nil
	}
	k, _ := o.byName.bt.Get(keyed{key: name})
	obj, _ := k.obj.(*T)
	return obj
}

func (o *objects[T]) list() []*T {
	return o.all.of(o.byID.bt.Len(), func(add func(*T)) {
		o.byID.bt.Ascend(func(k keyed) bool { add(k.obj.(*T)); return true })
	})
}

// put replaces old by obj. old is nil for a new object, and obj is nil for a deletion.
func (o *objects[T]) put(x *tx, old, obj *T) {
	if o.gen != x.gen { // published tables never change
		own := *o
		own.gen = x.gen
		o, x.byKind[o.noun.Kind] = &own, &own
	}
	o.all = &listing[T]{}
	x.touch(o.noun.Kind)
	if o.noun.recordChange != nil {
		o.noun.recordChange(x, old, obj)
	}
	var was, is Head
	if old != nil {
		was = o.noun.Head(old)
	}
	if obj != nil {
		is = o.noun.Head(obj)
		o.byID.put(x.gen, keyed{is.ID, obj})
	} else {
		o.byID.del(x.gen, keyed{key: was.ID})
	}
	if was.Name != "" && was.Name != is.Name {
		o.byName.del(x.gen, keyed{key: was.Name})
	}
	if is.Name != "" {
		o.byName.put(x.gen, keyed{is.Name, obj})
	}
}

func (o *objects[T]) write(x *tx, c *Change) error {
	n, old := o.noun, o.get(c.ID)
	if c.Op != OpCreate {
		if err := checkVersion(c, old != nil, func() uint64 { return n.Head(old).Meta.Version }, n.Name); err != nil {
			return err
		}
	}
	was := o.summaryForFollowers(x, old)
	if c.Op == OpDelete {
		o.put(x, old, nil)
		x.setUnknownFields(n.Kind, c.ID, nil)
		x.step(was, nil)
		if n.settle != nil {
			return n.settle(x, c, old, nil)
		}
		return nil
	}
	in, _ := c.Object.(*T)
	if c.Op != OpCreate && c.Op != OpUpdate || in == nil || c.ID == "" || n.Head(in).ID != c.ID {
		return errs.Invalidf("a log entry's change of %s %q is not well formed", n.Name, c.ID)
	}
	if c.Op == OpCreate && old != nil {
		return exists("%s %s already exists", n.Name, c.ID)
	}
	obj := *in // the caller keeps the original
	is := n.Head(&obj)
	if other := o.named(is.Name); other != nil && n.Head(other).ID != c.ID {
		return exists(n.Taken, is.Name)
	}
	is.Meta.Version, is.Meta.CreatedAt, is.Meta.UpdatedAt = x.index, x.now, x.now
	if old != nil {
		is.Meta.CreatedAt = n.Head(old).Meta.CreatedAt
	}
	if n.settle != nil {
		if err := n.settle(x, c, old, &obj); err != nil {
			return err
		}
	}
	o.put(x, old, &obj)
	x.setUnknownFields(n.Kind, c.ID, c.unread)
	x.step(was, o.summaryForFollowers(x, &obj))
	return nil
}

// summaryForFollowers returns the description of an object for followers, or nil if there is no object or no
// follower.
func (o *objects[T]) summaryForFollowers(x *tx, obj *T) *Summary {
	if obj == nil || !x.hasFollowers {
		return nil
	}
	if o.noun.logged != nil {
		obj = o.noun.logged(&x.tables, obj)
	}
	return o.noun.summary(obj)
}

// summary returns the description of an object for events, or nil if events treat it as gone.
func (n *Noun[T]) summary(obj *T) *Summary {
	h := n.Head(obj)
	t := &Summary{Noun: n.Name, ID: h.ID, Name: h.Name, CreatedAt: h.Meta.CreatedAt, Version: h.Meta.Version}
	if n.Summarize != nil {
		n.Summarize(obj, t)
	}
	if t.Gone {
		return nil
	}
	return t
}

func (o *objects[T]) summaries() (out []*Summary) {
	for _, obj := range o.list() {
		if t := o.noun.summary(obj); t != nil {
			out = append(out, t)
		}
	}
	return out
}

func (o *objects[T]) blank() any           { return new(T) }
func (o *objects[T]) object(id string) any { return o.get(id) }

func (o *objects[T]) save(t *tables, put func(id string, obj any)) {
	for _, obj := range o.list() {
		if o.noun.logged != nil {
			obj = o.noun.logged(t, obj)
		}
		put(o.noun.Head(obj).ID, obj)
	}
}

func (o *objects[T]) load(x *tx, id string, b []byte) error {
	obj := new(T)
	unknownFields, err := unmarshal(b, obj)
	if err != nil {
		return err
	}
	if id == "" || o.noun.Head(obj).ID != id {
		return fmt.Errorf("a %s without its id", o.noun.Name)
	}
	o.put(x, o.get(id), obj)
	x.setUnknownFields(o.noun.Kind, id, unknownFields)
	if o.noun.loaded != nil {
		return o.noun.loaded(x, obj, b)
	}
	return nil
}
