package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// backlog is the part of the log that must be applied before the store can be read without a
// leader. Raft applies entries only after a leader has committed them.
type backlog struct {
	until atomic.Uint64 // its last entry; MaxUint64 for a new manager that has not heard from a leader
	heard atomic.Bool   // a leader has sent its commit index since the start
	done  atomic.Bool
}

// begin records the last entry in the log at the start. A manager that has not joined yet has only
// a part of the log, so member is false for it.
func (b *backlog) begin(last uint64, member bool) {
	if last == 0 || !member {
		last = math.MaxUint64
	}
	b.until.Store(last)
}

// hear records the commit index of the first leader after the start.
func (b *backlog) hear(rpc raft.RPC) {
	req, is := rpc.Command.(*raft.AppendEntriesRequest)
	if !is || req.LeaderCommitIndex == 0 || b.heard.Swap(true) {
		return
	}
	if have := b.until.Load(); have == math.MaxUint64 || have < req.LeaderCommitIndex {
		b.until.Store(req.LeaderCommitIndex)
	}
}

// errIncomplete is returned for reads that would show only a part of the state.
var errIncomplete = errs.Unavailablef("This manager is starting: it does not have all of the swarm's state yet, and no manager that has it answers. Try again in a moment.")

// Complete returns nil if the store has everything that was committed when this manager started or
// joined. The state may be old, but it is complete.
func (l *Log) Complete() error {
	if l.backlog.done.Load() || l.IsLeader() {
		return nil
	}
	until := l.backlog.until.Load()
	// A new manager has not heard from a leader, the backlog is not applied yet, or the log has lost acknowledged entries.
	if until == math.MaxUint64 || l.raft.AppliedIndex() < until || l.mark.get().Lost {
		return errIncomplete
	}
	// Raft counts an entry as applied once it has queued it for the store, so check that the store has
	// the last command up to until. Raft's own entries, such as configurations, never reach the store.
	for i := until; i > l.snaps.newest.Load(); i-- {
		var e raft.Log
		if err := l.sealed.GetLog(i, &e); err != nil {
			break // only in a snapshot
		}
		if e.Type == raft.LogCommand {
			if l.fsm.applied.Load() < i {
				return errIncomplete
			}
			break
		}
	}
	l.backlog.done.Store(true)
	return nil
}

// onDiskTries limits how often the log is read again because it was truncated meanwhile.
const onDiskTries = 5

// OnDisk returns the state with all entries in this manager's log, committed or not.
// ForceNewCluster would continue with the same state.
func (l *Log) OnDisk() (state store.Frozen, err error) {
	for range onDiskTries {
		if state, err = l.readAll(); !errors.Is(err, raft.ErrLogNotFound) {
			break
		}
	}
	return state, err
}

// readAll builds the state from the newest snapshot and all later entries on disk.
func (l *Log) readAll() (zero store.Frozen, err error) {
	// The state is incomplete if the backlog ends after both the log and the newest snapshot.
	if last, err := l.sealed.LastIndex(); err != nil || l.backlog.until.Load() > max(last, l.snaps.newest.Load()) {
		return zero, cmp.Or(err, errIncomplete)
	}
	scratch := newFSM(store.New(), nil)
	from := uint64(1)
	metas, err := l.snaps.List()
	if err != nil {
		return zero, err
	}
	if len(metas) > 0 {
		m, r, err := l.snaps.Open(metas[0].ID)
		if err != nil {
			return zero, err
		}
		if err := scratch.Restore(r); err != nil {
			return zero, err
		}
		from = m.Index + 1
	}
	last, err := l.sealed.LastIndex()
	if err != nil {
		return zero, err
	}
	for i := from; i <= last; i++ {
		var e raft.Log
		if err := l.sealed.GetLog(i, &e); err != nil {
			return zero, fmt.Errorf("log entry %d: %w", i, err)
		}
		if e.Type == raft.LogCommand {
			if scratch.Apply(&e); scratch.err != nil {
				return zero, scratch.err
			}
		}
	}
	return scratch.store.Freeze(), nil
}
