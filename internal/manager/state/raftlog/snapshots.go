package raftlog

import (
	"bufio"
	"cmp"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// A snapshot file is a header followed by encrypted chunks. The first chunk has the metadata as
// JSON, the others have the state. The nonce of a chunk consists of a random prefix of the file,
// the number of the chunk and whether it is the last one. Chunks can therefore not be moved,
// replaced or cut off.
const (
	snapMagic   = "skep-snapshot\x01"
	snapSuffix  = ".snap"
	chunkSize   = 64 << 10
	overhead    = 16
	prefixSize  = 15
	maxSnapMeta = 1 << 20
	headerSize  = len(snapMagic) + 4 + prefixSize + 4 // magic, key, prefix, size of the encrypted metadata
)

// snapshots is a raft.SnapshotStore with encrypted files in a directory.
type snapshots struct {
	dir    string
	keys   *Keys
	old    atomic.Int64  // older snapshots to keep
	newest atomic.Uint64 // index of the newest snapshot
	term   atomic.Uint64 // term of the newest snapshot
}

func openSnapshots(dir string, keys *Keys, old int) (*snapshots, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	stale, _ := filepath.Glob(filepath.Join(dir, "*.new"))
	for _, f := range stale { // from a crash during a write
		if err := faultfs.Remove(f); err != nil {
			return nil, err
		}
	}
	s := &snapshots{dir: dir, keys: keys}
	s.old.Store(int64(old))
	return s, nil
}

func (s *snapshots) path(id string) string { return filepath.Join(s.dir, id+snapSuffix) }

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(_ raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixNano())
	meta, err := json.Marshal(raft.SnapshotMeta{
		Version: 1, ID: id, Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex,
	})
	if err != nil {
		return nil, err
	}
	f, err := faultfs.OpenFile(s.path(id)+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	keyID, aead := s.keys.newest()
	k := &sink{store: s, id: id, index: index, term: term, f: f, w: bufio.NewWriterSize(f, 1<<18), chunks: chunks{aead: aead}}
	rand.Read(k.prefix[:])
	head := append([]byte(snapMagic), binary.BigEndian.AppendUint32(nil, keyID)...)
	head = append(head, k.prefix[:]...)
	head = binary.BigEndian.AppendUint32(head, uint32(len(meta)+overhead))
	if _, err := k.w.Write(head); err != nil {
		return nil, errors.Join(err, k.Cancel())
	}
	if err := k.chunk(meta, false); err != nil {
		return nil, errors.Join(err, k.Cancel())
	}
	return k, nil
}

// begin writes the initial state of a new group as a snapshot.
func (l *Log) begin() error {
	if l.cfg.Begin == nil {
		return nil
	}
	if last, err := l.wal.LastIndex(); err != nil || last > 0 {
		return err
	}
	if have, err := l.snaps.List(); err != nil || len(have) > 0 {
		return err
	}
	// The version of the snapshot, its index and term, and the index of its configuration are all 1.
	sink, err := l.snaps.Create(1, 1, 1, raft.Configuration{Servers: []raft.Server{l.self()}}, 1, nil)
	if err != nil {
		return err
	}
	return frozen{*l.cfg.Begin, nil}.Persist(sink)
}

// chunks creates the nonces for the chunks of a file.
type chunks struct {
	aead   cipher.AEAD
	prefix [prefixSize]byte
	n      uint64
}

func (c *chunks) nonce(last bool) []byte {
	b := append([]byte(nil), c.prefix[:]...)
	b = binary.BigEndian.AppendUint64(b, c.n)
	c.n++
	if last {
		return append(b, 1)
	}
	return append(b, 0)
}

// sink writes a snapshot.
type sink struct {
	chunks
	store *snapshots
	id    string
	index uint64
	term  uint64
	f     *faultfs.File
	w     *bufio.Writer
	buf   []byte
	done  bool
}

func (k *sink) ID() string { return k.id }

func (k *sink) chunk(plain []byte, last bool) error {
	_, err := k.w.Write(k.aead.Seal(nil, k.nonce(last), plain, nil))
	return err
}

func (k *sink) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		if len(k.buf) == chunkSize { // more data follows, so this is not the last chunk
			if err := k.chunk(k.buf, false); err != nil {
				return 0, err
			}
			k.buf = k.buf[:0]
		}
		m := min(len(p), chunkSize-len(k.buf))
		k.buf = append(k.buf, p[:m]...)
		p = p[m:]
	}
	return n, nil
}

// Close syncs the snapshot and deletes the oldest ones.
func (k *sink) Close() error {
	if k.done {
		return nil
	}
	k.done = true
	err := k.chunk(k.buf, true)
	err = errors.Join(err, k.w.Flush(), k.f.Sync(), k.f.Close())
	if err == nil {
		err = faultfs.Rename(k.f.Name(), k.store.path(k.id))
	}
	if err != nil {
		return errors.Join(err, faultfs.Remove(k.f.Name()))
	}
	if err := atomicfile.SyncDir(k.store.dir); err != nil {
		return err
	}
	k.store.term.Store(k.term)
	k.store.newest.Store(k.index)
	return k.store.deleteOld()
}

func (k *sink) Cancel() error {
	if k.done {
		return nil
	}
	k.done = true
	return errors.Join(k.f.Close(), faultfs.Remove(k.f.Name()))
}

// deleteOld deletes the oldest snapshots. It keeps the newest one and s.old more.
func (s *snapshots) deleteOld() error {
	metas, err := s.List()
	if err != nil {
		return err
	}
	for _, m := range metas[min(len(metas), 1+int(max(0, s.old.Load()))):] {
		if err := faultfs.Remove(s.path(m.ID)); err != nil {
			return err
		}
	}
	return nil
}

// List implements raft.SnapshotStore. The newest snapshot is first. Files that cannot be decrypted
// are left out.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	var out []*raft.SnapshotMeta
	for _, e := range entries {
		id, ok := strings.CutSuffix(e.Name(), snapSuffix)
		if !ok {
			continue
		}
		if m, r, err := s.Open(id); err == nil {
			r.Close()
			out = append(out, m)
		}
	}
	slices.SortFunc(out, func(a, b *raft.SnapshotMeta) int {
		return -cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index), strings.Compare(a.ID, b.ID))
	})
	return out, nil
}

// Open implements raft.SnapshotStore. The reported size is that of the decrypted state.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	f, err := os.Open(s.path(id))
	if err != nil {
		return nil, nil, err
	}
	m, r, err := s.read(f)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("snapshot %s: %w", id, err), f.Close())
	}
	return m, r, nil
}

func (s *snapshots) read(f *os.File) (*raft.SnapshotMeta, *snapReader, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	r := &snapReader{f: f, r: bufio.NewReaderSize(f, 1<<17)}
	head := make([]byte, headerSize)
	if _, err := io.ReadFull(r.r, head); err != nil {
		return nil, nil, err
	}
	if string(head[:len(snapMagic)]) != snapMagic {
		return nil, nil, errors.New("not a snapshot of this version")
	}
	rest := head[len(snapMagic):]
	if r.aead, err = s.keys.aead(binary.BigEndian.Uint32(rest)); err != nil {
		return nil, nil, err
	}
	copy(r.prefix[:], rest[4:])
	metaSize := binary.BigEndian.Uint32(rest[4+prefixSize:])
	if metaSize > maxSnapMeta || metaSize < overhead {
		return nil, nil, errors.New("metadata of an impossible size")
	}
	r.left = info.Size() - int64(headerSize) - int64(metaSize)
	if r.left < overhead {
		return nil, nil, io.ErrUnexpectedEOF
	}
	sealed := make([]byte, metaSize)
	if _, err := io.ReadFull(r.r, sealed); err != nil {
		return nil, nil, err
	}
	plain, err := r.aead.Open(nil, r.nonce(false), sealed, nil)
	if err != nil {
		return nil, nil, err
	}
	m := &raft.SnapshotMeta{}
	if err := json.Unmarshal(plain, m); err != nil {
		return nil, nil, err
	}
	chunkCount := (r.left + chunkSize + overhead - 1) / (chunkSize + overhead)
	m.Size = r.left - chunkCount*overhead
	return m, r, nil
}

// keyOf returns the key that encrypts a snapshot.
func (s *snapshots) keyOf(id string) (uint32, error) {
	f, err := os.Open(s.path(id))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	head := make([]byte, headerSize)
	if _, err := io.ReadFull(f, head); err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint32(head[len(snapMagic):]), nil
}

// snapReader reads the state in a snapshot.
type snapReader struct {
	chunks
	f    *os.File
	r    *bufio.Reader
	left int64 // encrypted bytes that were not read yet
	buf  []byte
}

func (r *snapReader) Read(p []byte) (int, error) {
	for len(r.buf) == 0 {
		if r.left == 0 {
			return 0, io.EOF
		}
		sealed := make([]byte, min(r.left, chunkSize+overhead))
		if _, err := io.ReadFull(r.r, sealed); err != nil {
			return 0, err
		}
		r.left -= int64(len(sealed))
		plain, err := r.aead.Open(sealed[:0], r.nonce(r.left == 0), sealed, nil)
		if err != nil {
			return 0, fmt.Errorf("snapshot: %w", err)
		}
		r.buf = plain
	}
	n := copy(p, r.buf)
	r.buf = r.buf[n:]
	return n, nil
}

func (r *snapReader) Close() error { return r.f.Close() }
