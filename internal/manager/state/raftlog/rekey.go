package raftlog

import (
	"encoding/binary"
	"errors"

	"github.com/hashicorp/raft"
)

// Rekey encrypts new entries with a new key. See ForgetKeys.
func (l *Log) Rekey() error { return l.cfg.Keys.Rotate() }

// ForgetKeys deletes the keys from before Rekey and all data that needs them. It first makes a new
// snapshot and then deletes older ones, including those that Limits.KeepOld keeps. done is false
// if recent entries still need an old key. SetLimits must not run at the same time.
func (l *Log) ForgetKeys() (done bool, err error) {
	if l.cfg.Keys.count() == 1 {
		return true, nil
	}
	// For this one snapshot, keep no trailing entries and no older snapshots. Both limits are restored afterwards.
	var trailing uint64
	err = l.reload(func(c *raft.ReloadableConfig) { trailing, c.TrailingLogs = c.TrailingLogs, 0 })
	old := l.snaps.old.Swap(0)
	err = errors.Join(err, l.Snapshot())
	l.snaps.old.Store(old)
	err = errors.Join(err, l.reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = trailing }))
	if err != nil {
		return false, err
	}
	used, err := l.usedKeys()
	if err != nil {
		return false, err
	}
	return l.cfg.Keys.deleteUnused(used)
}

// usedKeys returns the keys that data on disk needs.
func (l *Log) usedKeys() (map[uint32]bool, error) {
	used := map[uint32]bool{}
	metas, err := l.snaps.List()
	if err != nil {
		return nil, err
	}
	for _, m := range metas {
		id, err := l.snaps.keyOf(m.ID)
		if err != nil {
			return nil, err
		}
		used[id] = true
	}
	first, err := l.wal.FirstIndex()
	if err != nil {
		return nil, err
	}
	last, err := l.wal.LastIndex()
	if err != nil {
		return nil, err
	}
	for i := first; i <= last && i > 0; i++ {
		var e raft.Log
		if err := l.wal.GetLog(i, &e); err != nil {
			return nil, err
		}
		if len(e.Data) >= 4 { // an encrypted entry begins with the id of its key; see Keys.seal
			used[binary.BigEndian.Uint32(e.Data)] = true
		}
	}
	return used, nil
}
