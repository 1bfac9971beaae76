package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// acknowledged is what this manager has confirmed to others. Decisions of the group depend on it
// even if the log is lost.
type acknowledged struct {
	Term      uint64 // the highest known term
	VoteTerm  uint64 // term of the last vote
	Candidate []byte // candidate of the last vote
	Last      uint64 // the last acknowledged entry, in log or snapshot

	// Lost is set while this manager has less than it acknowledged. It then contains what was
	// lost.
	Lost     bool
	LostTerm uint64
	LostLast uint64
}

// mark stores what was acknowledged in a small file beside the log. If the log was truncated,
// deleted or restored from a backup, the mark shows it. It is written after the log and is never
// ahead of it. Votes and terms are synced. The last entry is only written, which takes
// microseconds. After a power failure it may be some seconds old, and then detects a loss later,
// but never wrongly.
type mark struct {
	f  *faultfs.File
	mu sync.Mutex                   // held by writers
	p  atomic.Pointer[acknowledged] // what was written; readers do not wait for the disk
}

const (
	markMagic = "skep-mark\x01"
	markSize  = 512 // one sector, which is written completely or not at all
)

func markSum() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// openMark opens the mark at path. known is false if there is no valid mark.
func openMark(path string) (m *mark, known bool, err error) {
	f, err := faultfs.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if errors.Is(err, syscall.EISDIR) { // a damaged file system may contain anything
		if err = faultfs.RemoveAll(path); err == nil {
			f, err = faultfs.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		}
	}
	if err != nil {
		return nil, false, err
	}
	b := make([]byte, markSize)
	if _, err := io.ReadFull(f, b); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, false, errors.Join(err, f.Close())
	}
	m = &mark{f: f}
	p, known := decodeAcknowledged(b)
	m.p.Store(&p)
	return m, known, nil
}

func (p acknowledged) encode() []byte {
	b := append(make([]byte, 0, markSize), markMagic...)
	for _, n := range []uint64{p.Term, p.VoteTerm, p.Last, p.LostTerm, p.LostLast} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	lost := byte(0)
	if p.Lost {
		lost = 1
	}
	b = append(b, lost, byte(len(p.Candidate)))
	b = append(b, p.Candidate...)
	b = b[:markSize-crc32.Size] // pads with zeros
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, markSum()))
}

func decodeAcknowledged(b []byte) (p acknowledged, ok bool) {
	end := markSize - crc32.Size
	if len(b) != markSize || crc32.Checksum(b[:end], markSum()) != binary.BigEndian.Uint32(b[end:]) {
		return p, false
	}
	b, ok = bytes.CutPrefix(b[:end], []byte(markMagic))
	if !ok {
		return p, false
	}
	for _, n := range []*uint64{&p.Term, &p.VoteTerm, &p.Last, &p.LostTerm, &p.LostLast} {
		*n, b = binary.BigEndian.Uint64(b), b[8:]
	}
	p.Lost = b[0] == 1
	if n := int(b[1]); n > 0 {
		p.Candidate = bytes.Clone(b[2 : 2+n])
	}
	return p, true
}

func (m *mark) get() acknowledged { return *m.p.Load() }

// change changes what was acknowledged. If synced is set, it returns after the change is on disk.
// If the file cannot be written, nothing changes.
func (m *mark) change(synced bool, f func(*acknowledged)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.get()
	f(&p)
	if _, err := m.f.WriteAt(p.encode(), 0); err != nil {
		return err
	}
	if synced {
		if err := m.f.Sync(); err != nil {
			return err
		}
	}
	m.p.Store(&p)
	return nil
}

func (m *mark) close() error {
	err := errors.Join(m.f.Sync(), m.f.Close())
	if errors.Is(err, fs.ErrClosed) {
		return nil
	}
	return err
}

// Raft's keys in its stable store.
var (
	keyTerm      = []byte("CurrentTerm")
	keyVoteTerm  = []byte("LastVoteTerm")
	keyCandidate = []byte("LastVoteCand")
)

// stableStore is the stable store of Raft. It is in the database of the WAL, which stays open when the
// WAL is reopened.
type stableStore struct{ types.MetaStore }

func (s stableStore) Set(key, v []byte) error        { return s.SetStable(key, v) }
func (s stableStore) Get(key []byte) ([]byte, error) { return s.GetStable(key) }

func (s stableStore) SetUint64(key []byte, v uint64) error {
	return s.SetStable(key, binary.LittleEndian.AppendUint64(nil, v))
}

func (s stableStore) GetUint64(key []byte) (uint64, error) {
	b, err := s.GetStable(key)
	if err != nil || len(b) == 0 {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("%s: a value of %d bytes is not a valid number", key, len(b))
	}
	return binary.LittleEndian.Uint64(b), nil
}

// markedStable is a stable store that also writes the mark.
type markedStable struct {
	raft.StableStore
	mark     *mark
	voteTerm uint64          // term of the vote that is being written; Raft writes one at a time
	closing  <-chan struct{} // closed when this manager must stop
	log      *slog.Logger
	writeErr *writeError
}

func (s *markedStable) SetUint64(key []byte, v uint64) error {
	if bytes.Equal(key, keyTerm) {
		return s.setTerm(v)
	}
	if err := s.StableStore.SetUint64(key, v); err != nil {
		return err
	}
	if bytes.Equal(key, keyVoteTerm) {
		s.voteTerm = v
	}
	return nil
}

// termRetry is the interval at which a manager with a full disk retries to write a term.
const termRetry = time.Second

// setTerm writes Raft's current term. It never returns an error, because hashicorp/raft would panic:
// a manager with a full disk retries, and neither votes nor leads meanwhile. When the manager is
// closed, setTerm ends Raft's goroutine, which called it.
func (s *markedStable) setTerm(v uint64) error {
	if have, err := s.GetUint64(keyTerm); err == nil && have == v && s.mark.get().Term == v {
		return nil
	}
	for {
		err := s.StableStore.SetUint64(keyTerm, v)
		if err == nil && s.mark.get().Term != v {
			err = s.mark.change(true, func(p *acknowledged) { p.Term = v })
		}
		if s.writeErr.note(err) == nil {
			return nil
		}
		select {
		case <-time.After(termRetry):
		case <-s.closing:
			runtime.Goexit()
		}
	}
}

func (s *markedStable) Set(key, v []byte) error {
	if err := s.StableStore.Set(key, v); err != nil {
		return err
	}
	if bytes.Equal(key, keyCandidate) && len(v) < 256 { // the mark has one byte for the length
		return s.mark.change(true, func(p *acknowledged) { p.VoteTerm, p.Candidate = s.voteTerm, bytes.Clone(v) })
	}
	return nil
}

// acknowledged returns what was acknowledged according to Raft's stable store. It is used if there
// is no mark yet.
func (s *markedStable) acknowledged(last uint64) (p acknowledged, err error) {
	p.Last = last
	var errs [3]error
	p.Term, errs[0] = s.GetUint64(keyTerm)
	p.VoteTerm, errs[1] = s.GetUint64(keyVoteTerm)
	p.Candidate, errs[2] = s.Get(keyCandidate)
	if len(p.Candidate) > 255 { // the mark has one byte for the length
		p.Candidate = nil
	}
	return p, errors.Join(errs[:]...)
}

// restore writes the term and the vote of the mark to the stable store, if they are newer.
func (s *markedStable) restore() error {
	p := s.mark.get()
	term, err := s.GetUint64(keyTerm)
	if err != nil || term >= p.Term {
		return err
	}
	return errors.Join(s.StableStore.SetUint64(keyVoteTerm, p.VoteTerm), s.StableStore.Set(keyCandidate, p.Candidate),
		s.StableStore.SetUint64(keyTerm, p.Term))
}
