package raftlog

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

// raft-wal 0.4.0 refuses all changes after a failed write, because it has counted entries that are
// not on disk. It does the same after it was stopped between two files. If entries are deleted
// while it creates a file, the log cannot be opened. If it is damaged where entries were deleted,
// it reports a wrong last entry. reopeningWAL therefore reopens the WAL after failures, and
// walFiles repairs its list of files first.

// openWAL opens the WAL in dir. meta has its list of files.
func openWAL(dir string, meta types.MetaStore, size int, logger hclog.Logger) (*reopeningWAL, error) {
	files := newSegments(dir)
	open := func() (*wal.WAL, error) {
		return wal.Open(dir, wal.WithSegmentSize(size), wal.WithLogger(logger), wal.WithMetaStore(walFiles{meta, files}), wal.WithSegmentFiler(files))
	}
	w, err := open()
	if err != nil {
		return nil, err
	}
	return &reopeningWAL{w: w, open: open}, nil
}

// walFiles is the WAL's list of files. It adds the next file if the last one is full, and removes
// files without entries.
type walFiles struct {
	types.MetaStore
	files types.SegmentFiler
}

// Load implements types.MetaStore.
func (m walFiles) Load(dir string) (types.PersistentState, error) {
	st, err := m.MetaStore.Load(dir)
	if err != nil || len(st.Segments) == 0 {
		return st, err
	}
	last := &st.Segments[len(st.Segments)-1]
	if !last.SealTime.IsZero() {
		return st, nil
	}
	f, err := m.files.RecoverTail(*last)
	if errors.Is(err, os.ErrNotExist) {
		return st, nil // the WAL creates it
	}
	if err != nil {
		return st, err
	}
	full, index, err := f.Sealed()
	end := f.LastIndex()
	if err = errors.Join(err, f.Close()); err != nil {
		return st, err
	}
	if end < last.MinIndex && end > 0 { // the readable entries were deleted long ago
		st.Segments = nil
		return st, nil
	}
	if !full {
		return st, nil
	}
	last.SealTime, last.IndexStart, last.MaxIndex = time.Now(), index, end
	next := *last
	next.ID, next.BaseIndex, next.MinIndex, next.MaxIndex = st.NextSegmentID, end+1, end+1, 0
	next.IndexStart, next.SealTime, next.CreateTime = 0, time.Time{}, time.Now()
	st.Segments, st.NextSegmentID = append(st.Segments, next), st.NextSegmentID+1
	return st, m.CommitState(st)
}

// writeError has the last error of a write to the log, or nil if it succeeded.
type writeError struct {
	err    atomic.Pointer[error]
	health *health.Board
	dir    string // of the log
}

// note records err and returns it.
func (r *writeError) note(err error) error {
	switch {
	case r == nil:
	case err == nil:
		if r.err.Swap(nil) != nil {
			r.health.Clear(health.LogRefused, r.dir)
		}
	default:
		r.err.Store(&err)
		r.health.Set(health.LogRefused, r.dir, err.Error())
	}
	return err
}

// WriteError returns the error of the last write to disk, or nil if it succeeded.
func (l *Log) WriteError() error {
	if err := l.writeErr.err.Load(); err != nil {
		return *err
	}
	return nil
}

// reopeningWAL is a WAL that is reopened after a failed change.
type reopeningWAL struct {
	open     func() (*wal.WAL, error)
	writeErr *writeError

	mu     sync.RWMutex // locked for writing when w is replaced
	w      *wal.WAL
	failed bool // it refuses changes
	closed bool // it could not be reopened
}

// change changes the log and reopens it first if necessary. Raft makes one change at a time.
func (s *reopeningWAL) change(do func(*wal.WAL) error) error {
	s.mu.RLock()
	w, failed := s.w, s.failed
	s.mu.RUnlock()
	var err error
	if !failed {
		if err = do(w); err == nil {
			return s.writeErr.note(nil) // a read may have reopened the log after a failed change
		}
	}
	w, retryErr := s.reopen()
	if retryErr == nil {
		retryErr = do(w)
	}
	if s.writeErr.note(retryErr) == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = true
	return errors.Join(err, retryErr)
}

func (s *reopeningWAL) reopen() (*wal.WAL, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed, s.closed = true, true
	if err := s.w.Close(); err != nil {
		return nil, err
	}
	w, err := s.open()
	if err != nil {
		return nil, err
	}
	s.w, s.failed, s.closed = w, false, false
	return w, nil
}

// StoreLogs implements raft.LogStore. It replaces what a failed write has left, since that was
// never confirmed.
func (s *reopeningWAL) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	return s.change(func(w *wal.WAL) error {
		last, err := w.LastIndex()
		if err != nil {
			return err
		}
		if next := logs[0].Index; next <= last { // w was just reopened
			if err := w.DeleteRange(next, last); err != nil {
				return err
			}
		}
		return w.StoreLogs(logs)
	})
}

// DeleteRange implements raft.LogStore. It reopens the WAL before it deletes entries at the end: a WAL
// that was just opened is not creating a file, and a deletion during that would damage the log.
func (s *reopeningWAL) DeleteRange(from, to uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if to >= last {
		if _, err := s.reopen(); err != nil {
			return s.writeErr.note(err)
		}
	}
	return s.change(func(w *wal.WAL) error { return w.DeleteRange(from, to) })
}

// StoreLog implements raft.LogStore.
func (s *reopeningWAL) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// read returns the WAL. The caller must call done. If the log is closed, read reopens it, because
// Raft reads before it writes.
func (s *reopeningWAL) read() (w *wal.WAL, done func()) {
	s.mu.RLock()
	if s.closed {
		s.mu.RUnlock()
		_, _ = s.reopen() // if it fails, reads return that the log is closed
		s.mu.RLock()
	}
	return s.w, s.mu.RUnlock
}

// FirstIndex implements raft.LogStore.
func (s *reopeningWAL) FirstIndex() (uint64, error) {
	w, done := s.read()
	defer done()
	return w.FirstIndex()
}

// LastIndex implements raft.LogStore.
func (s *reopeningWAL) LastIndex() (uint64, error) {
	w, done := s.read()
	defer done()
	return w.LastIndex()
}

// GetLog implements raft.LogStore.
func (s *reopeningWAL) GetLog(index uint64, l *raft.Log) error {
	w, done := s.read()
	defer done()
	return w.GetLog(index, l)
}

// Close closes the log.
func (s *reopeningWAL) Close() error {
	w, done := s.read()
	defer done()
	return w.Close()
}
