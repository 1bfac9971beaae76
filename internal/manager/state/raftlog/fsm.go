package raftlog

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// An entry of Raft is a frame. It contains store entries that were proposed at about the same
// time. Each of them succeeds or fails on its own.
const (
	frameFormat = 1
	maxFrame    = 256 << 10 // bytes after which a frame takes no further entry
	maxInFrame  = 512       // entries
)

func encodeFrame(entries [][]byte) []byte {
	size := 16
	for _, e := range entries {
		size += len(e) + binary.MaxVarintLen32
	}
	b := append(make([]byte, 0, size), frameFormat)
	for _, e := range entries {
		b = binary.AppendUvarint(b, uint64(len(e)))
		b = append(b, e...)
	}
	return b
}

// frame is a decoded frame.
type frame struct {
	data    []byte
	entries []store.Entry
}

// decodeFrame calls f with each entry. It accepts any input.
func decodeFrame(b []byte, f func(entry []byte)) error {
	if len(b) == 0 || b[0] != frameFormat {
		return errs.Invalidf("a frame of an unknown format")
	}
	for b = b[1:]; len(b) > 0; {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return errs.Invalidf("a frame that is cut off")
		}
		f(b[n : n+int(size)])
		b = b[n+int(size):]
	}
	return nil
}

// fsm applies frames to the store. Store entries are numbered in the order of the log. The number
// of an entry becomes the version of the objects that it changes.
type fsm struct {
	store    *store.Store
	proposed atomic.Pointer[frame] // the last one that this manager has proposed
	applied  atomic.Uint64         // the last log entry in the store, unless a snapshot has it
	metrics  *counters.Set
	// stopped is closed when an entry or a snapshot cannot be read, and err is the reason. Nothing
	// is applied after that, because the state would differ from that of other managers.
	stopped chan struct{}
	err     error
}

// UnreadError means that this version cannot read the log or a snapshot from another manager,
// because a newer version has written it. The manager has stopped without changing anything.
type UnreadError struct{ Err error }

func (e *UnreadError) Error() string {
	return "what the managers have agreed on cannot be read: " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *UnreadError) Unwrap() error { return e.Err }

func newFSM(st *store.Store, metrics *counters.Set) *fsm {
	return &fsm{store: st, metrics: metrics, stopped: make(chan struct{})}
}

// stop ends the applying of entries because of err, and returns the first such error. It needs no
// lock: Raft does not call the methods below concurrently.
func (f *fsm) stop(err error) error {
	if f.err == nil {
		f.err = &UnreadError{err}
		close(f.stopped)
	}
	return f.err
}

// Apply implements raft.FSM. It returns an error or nil for each store entry.
func (f *fsm) Apply(l *raft.Log) any {
	if f.err != nil {
		return []error{f.err}
	}
	entries, err := f.read(l.Data)
	if err != nil {
		return []error{f.stop(fmt.Errorf("log entry %d: %w", l.Index, err))}
	}
	defer f.applied.Store(l.Index)
	return f.store.ApplyAll(entries)
}

// read returns the store entries of a frame. It does not decode the frame that this manager has just proposed.
func (f *fsm) read(data []byte) (entries []store.Entry, err error) {
	// On the leader, Raft passes the same slice that was proposed.
	if a := f.proposed.Swap(nil); a != nil && len(data) > 0 && &a.data[0] == &data[0] {
		return a.entries, nil
	}
	var decodeErr error
	err = decodeFrame(data, func(b []byte) {
		e, err := f.store.Decode(b)
		decodeErr = cmp.Or(decodeErr, err)
		entries = append(entries, e)
	})
	return entries, cmp.Or(err, decodeErr)
}

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	return frozen{f.store.Freeze(), f.metrics}, f.err
}

// Restore implements raft.FSM.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	if err := f.store.Restore(r); err != nil {
		return f.stop(err)
	}
	return nil
}

type frozen struct {
	store.Frozen
	metrics *counters.Set
}

// Persist implements raft.FSMSnapshot.
func (f frozen) Persist(sink raft.SnapshotSink) error {
	defer f.metrics.Observe(counters.Snapshots, "", time.Now())
	if err := f.Write(sink); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (frozen) Release() {}
