package raftlog

import (
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"
)

// sealedLog is a log store with encrypted entries. An entry is bound to its index and cannot be
// decrypted at another one.
type sealedLog struct {
	raft.LogStore
	keys  *Keys
	mark  *mark
	snaps *snapshots
}

// additionalData returns the additional data of the AEAD, which binds an entry to its index, term and type.
func additionalData(l *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(nil, l.Index)
	b = binary.BigEndian.AppendUint64(b, l.Term)
	return append(b, byte(l.Type))
}

// IsMonotonic implements raft.MonotonicLogStore. The WAL allows no gaps.
func (s *sealedLog) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. The WAL still returns entries that were deleted from the
// beginning of its last file. GetLog hides them, because another leader may have replaced them. It
// always returns the term of the last entry in the newest snapshot, since Raft needs it for the
// next entry: if the log lacks that entry, GetLog makes up a no-op with its term. See DeleteRange.
func (s *sealedLog) GetLog(index uint64, l *raft.Log) error {
	first, err := s.FirstIndex()
	switch {
	case err != nil:
		return err
	case first > 0 && index >= first: // read from the WAL below; first is 0 in an empty log
	case index > 1 && index == s.snaps.newest.Load():
		*l = raft.Log{Index: index, Term: s.snaps.term.Load(), Type: raft.LogNoop}
		return nil
	default:
		return raft.ErrLogNotFound
	}
	if err := s.LogStore.GetLog(index, l); err != nil || len(l.Data) == 0 {
		return err
	}
	plain, err := s.keys.open(l.Data, additionalData(l))
	if err != nil {
		return fmt.Errorf("log entry %d: %w", index, err)
	}
	l.Data = plain
	return nil
}

func (s *sealedLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *sealedLog) StoreLogs(logs []*raft.Log) error {
	sealed := make([]raft.Log, len(logs))
	out := make([]*raft.Log, len(logs))
	for i, l := range logs {
		sealed[i] = *l // Raft still uses its own copy
		if len(l.Data) > 0 {
			sealed[i].Data = s.keys.seal(l.Data, additionalData(l))
		}
		out[i] = &sealed[i]
	}
	if err := s.LogStore.StoreLogs(out); err != nil || len(logs) == 0 {
		return err
	}
	// The mark's error is ignored: the entries are in the log, and after an error Raft would write them
	// again, which the WAL refuses. An outdated mark only detects a loss later.
	_ = s.mark.change(false, func(p *acknowledged) { p.Last = logs[len(logs)-1].Index })
	return nil
}

// DeleteRange deletes entries at either end. Entries at the end are replaced by those of another
// leader, so they are removed from the mark first.
//
// After installing a snapshot from the leader, Raft deletes the whole log, but still counts the
// entries after the snapshot. That happens to a leader that was isolated with unconfirmed writes.
// It would then request the missing entries and get the same snapshot again, forever. These
// entries are therefore kept until Raft replaces them.
func (s *sealedLog) DeleteRange(from, to uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	// The range reaches from within the snapshot to the end of a longer log: keep the entries after the snapshot.
	if end := s.snaps.newest.Load(); from <= end && end < last && to >= last {
		return s.LogStore.DeleteRange(from, end)
	}
	if to >= last {
		left := max(from-1, s.snaps.newest.Load())
		if err := s.mark.change(true, func(p *acknowledged) { p.Last = left }); err != nil {
			return err
		}
	}
	return s.LogStore.DeleteRange(from, to)
}
