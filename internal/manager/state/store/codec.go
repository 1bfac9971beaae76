package store

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// MaxEntry limits the size of an encoded entry. Loops with more to write use several entries.
const MaxEntry = 16 << 20

// entryFormat is the first byte of an encoded entry.
const entryFormat = 1

var (
	encMode = must(cbor.EncOptions{Sort: cbor.SortNone}.EncMode())
	decMode = must(cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		IndefLength:      cbor.IndefLengthForbidden,
		TagsMd:           cbor.TagsForbidden,
		MaxNestedLevels:  12,
		MaxMapPairs:      64,
		MaxArrayElements: 1 << 20,
		// Texts from nodes may contain anything and must not make an entry invalid.
		UTF8: cbor.UTF8DecodeInvalid,
		// Unknown fields of tasks and statuses could not be preserved.
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
	}.DecMode())
)

func must[T any](m T, err error) T {
	if err != nil {
		panic(err) // the options above are constants
	}
	return m
}

// wireEntry is the encoded form of Entry. Tasks and statuses, which are frequent, are compact and
// have ids as raw bytes. Other objects are JSON.
type wireEntry struct {
	_       struct{} `cbor:",toarray"`
	At      int64    // Unix nanoseconds; 0 means the zero time
	Changes []wireChange
}

type wireChange struct {
	Op     Op          `cbor:"1,keyasint,omitempty"`
	Kind   Kind        `cbor:"2,keyasint,omitempty"`
	ID     packedID    `cbor:"3,keyasint"`
	Expect uint64      `cbor:"4,keyasint,omitempty"`
	Task   *wireTask   `cbor:"5,keyasint,omitempty"`
	Status *wireStatus `cbor:"6,keyasint,omitempty"`
	Object []byte      `cbor:"7,keyasint,omitempty"` // JSON
}

// Encode returns the encoded form of e.
func (s *Store) Encode(e Entry) ([]byte, error) {
	t := s.cur.Load()
	w := wireEntry{At: nanos(e.At), Changes: make([]wireChange, len(e.Changes))}
	for i := range e.Changes {
		if err := t.toWire(&w.Changes[i], &e.Changes[i]); err != nil {
			return nil, err
		}
	}
	b, err := encMode.Marshal(w)
	if err != nil {
		return nil, fmt.Errorf("log entry: %w", err)
	}
	if len(b) >= MaxEntry {
		return nil, errs.Invalidf("a write of %d bytes is larger than the log takes (%d)", len(b), MaxEntry)
	}
	return append([]byte{entryFormat}, b...), nil
}

// Decode decodes an entry and accepts any input. An error means that this version cannot read the
// entry; a newer one may.
func (s *Store) Decode(b []byte) (Entry, error) {
	if len(b) == 0 || len(b) > MaxEntry {
		return Entry{}, errs.Invalidf("a log entry of %d bytes", len(b))
	}
	if b[0] != entryFormat {
		return Entry{}, errs.Invalidf("a log entry of the unknown format %d", b[0])
	}
	var w wireEntry
	if err := decMode.Unmarshal(b[1:], &w); err != nil {
		return Entry{}, fmt.Errorf("log entry: %w", err)
	}
	e := Entry{At: instant(w.At), Changes: make([]Change, len(w.Changes))}
	t := s.cur.Load()
	for i := range w.Changes {
		if err := t.fromWire(&e.Changes[i], &w.Changes[i]); err != nil {
			return Entry{}, err
		}
	}
	return e, nil
}

func (t *tables) toWire(w *wireChange, c *Change) error {
	*w = wireChange{Op: c.Op, Kind: c.Kind, ID: packedID(c.ID), Expect: c.Expect}
	if c.Status != nil {
		w.Status = wireStatusOf(c.Status)
	}
	if c.Task != nil {
		w.Task = wireTaskOf(c.Task)
		if c.Op == OpUpdate {
			w.Task.Status = nil // an update never changes the status; see UpdateTask
		}
	}
	if c.Op == OpDelete || c.Object == nil {
		return nil // the id is enough
	}
	b, err := t.marshal(c.Kind, c.ID, c.Object)
	if err != nil {
		return fmt.Errorf("log entry: %w", err)
	}
	w.Object = b
	return nil
}

func (t *tables) fromWire(c *Change, w *wireChange) error {
	*c = Change{Op: w.Op, Kind: w.Kind, ID: string(w.ID), Expect: w.Expect}
	obj := t.blank(c.Kind)
	if c.Op < OpCreate || c.Op > OpStatus || obj == nil && c.Kind != KindTask {
		return errs.Invalidf("a log entry has the unknown operation %d for the kind %d", c.Op, c.Kind)
	}
	if w.Status != nil {
		st := w.Status.status()
		c.Status = &st
	}
	if w.Task != nil {
		task, err := w.Task.task(c.ID)
		if err != nil {
			return err
		}
		c.Task = task
	}
	if len(w.Object) == 0 || obj == nil {
		return nil
	}
	var err error
	if c.unread, err = unmarshal(w.Object, obj); err != nil {
		return fmt.Errorf("log entry: %w", err)
	}
	c.Object = obj
	switch o := obj.(type) {
	case *cluster.Cluster:
		return checkFormat(o.Format)
	case *cluster.Service:
		c.logged = w.Object
	}
	return nil
}

// blank returns a new object of a kind, or nil if the kind is unknown.
func (t *tables) blank(k Kind) any {
	switch {
	case k == KindCluster:
		return &cluster.Cluster{}
	case k < kindLimit && t.byKind[k] != nil:
		return t.byKind[k].blank()
	}
	return nil
}

// marshal returns the encoded form of an object in the log and in snapshots.
func (t *tables) marshal(k Kind, id string, obj any) ([]byte, error) {
	form := obj
	if s, is := obj.(*cluster.Service); is && t.Service(id) != nil {
		var err error
		if form, err = t.logged(s); err != nil {
			return nil, err
		}
	}
	b, err := json.Marshal(form)
	if err != nil {
		return nil, err
	}
	return t.withUnknownFields(k, id, b)
}

// nanos and instant convert times to and from Unix nanoseconds. The zero time is 0.
func nanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

func instant(n int64) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.Unix(0, n).UTC()
}
