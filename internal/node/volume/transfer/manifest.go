package transfer

import (
	"context"
	"math"
	"math/rand/v2"
	"os"

	"golang.org/x/sys/unix"
)

// A manifest has a hash seed, an entry for each name in the order of the walk, and an entry of depth 0 as its end.
// The entry of a regular file is followed by its blocks and a block of length 0.

// entry describes a name in the destination, and the status that its source had before it was read.
type entry struct {
	depth   int // 1 for the names in the root directory
	name    string
	typ     uint16 // S_IFREG and so on, or hardLink
	target  string // of a symbolic or hard link
	device  int64  // of a device node
	version version
	reread  bool // a later write may leave the version as it is
	recheck recheck
}

// hardLink is the type of all names of an inode but the first. Only the first name may update an inode of the
// destination in place, so it is never used for two files that are no longer linked.
const hardLink = 1

// version is what shows that a file changed. Times are in nanoseconds.
type version struct{ inode, ctime, mtime, size int64 }

// block describes a range of a file in the destination. The blocks of a file have no gaps.
type block struct {
	kind           blockKind
	offset, length int64
	// hash is that of a dataBlock's data. For a clonedBlock it is a random number of the pass that has cloned it.
	hash uint64
}

func (b block) end() int64 { return b.offset + b.length }

type blockKind int64

const (
	dataBlock blockKind = iota
	holeBlock
	clonedBlock // data that was not read
)

func (e *encoder) entry(n entry) {
	flags, v := int64(n.recheck)<<1, n.version
	if n.reread {
		flags |= 1
	}
	e.ints(int64(n.depth), int64(n.typ), n.device, v.inode, v.ctime, v.mtime, v.size, flags)
	e.string(n.name)
	e.string(n.target)
}

func (e *encoder) block(b block) {
	e.ints(b.length, int64(b.kind), int64(b.hash))
}

// manifestReader reads a manifest in step with a walk. If in is nil, the manifest is empty.
type manifestReader struct {
	file    *os.File
	in      *decoder
	entry   entry
	pending bool  // entry has not been taken yet
	block   block // the current block of entry, or one of length 0 after the last
}

// openManifest opens a manifest, or an empty one if path is "".
func openManifest(ctx context.Context, path string) (*manifestReader, error) {
	if path == "" {
		return &manifestReader{}, nil
	}

	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}

	return &manifestReader{file: f, in: newDecoder(ctx, f, manifestFormat)}, nil
}

func (m *manifestReader) isOpen() bool { return m != nil && m.in != nil }

func (m *manifestReader) close() {
	if m.isOpen() {
		m.file.Close()
	}
}

// seed reads the hash seed, which comes first.
func (m *manifestReader) seed() uint64 {
	if m.in == nil {
		return rand.Uint64()
	}
	return uint64(m.in.int())
}

// peek returns the next entry of the directory whose names have the given depth, or nil at its end. It skips what
// is left of the previous entry.
func (m *manifestReader) peek(depth int) *entry {
	for m.in != nil && (!m.pending || m.entry.depth > depth) {
		for m.block.length > 0 {
			m.nextBlock()
		}
		d := m.in
		m.pending, m.block, m.entry = true, block{}, entry{
			depth: int(d.upTo(maxDepth)), typ: uint16(d.int()), device: d.int(),
			version: version{d.int(), d.int(), d.int(), d.int()},
		}
		flags := d.int()
		m.entry.reread, m.entry.recheck = flags&1 != 0, recheck(flags>>1)
		m.entry.name, m.entry.target = d.string(maxName), d.string(maxPath)

		if m.entry.typ == unix.S_IFREG {
			m.nextBlock()
		}
	}
	if m.entry.depth != depth {
		return nil
	}
	return &m.entry
}

// take returns the entry that peek returned. Its blocks can be read until the next call of peek.
func (m *manifestReader) take() entry {
	m.pending = false
	return m.entry
}

// seek skips to a name in the directory whose names have the given depth, or past its place. Calls must be in the order
// of the walk.
func (m *manifestReader) seek(depth int, name string) {
	for {
		next := m.peek(depth)
		if next == nil || next.name > name || m.take().name == name {
			return
		}
	}
}

// lists reports whether seek has found the version of e, and that needs no recheck.
func (m *manifestReader) lists(e entry) bool {
	return m.entry.describes(e) && m.entry.recheck == noRecheck
}

func (m *manifestReader) nextBlock() {
	m.block = block{
		offset: m.block.offset + m.block.length,
		length: m.in.upTo(math.MaxInt64), kind: blockKind(m.in.int()), hash: uint64(m.in.int()),
	}
}

// blockAt returns the block at an offset of the entry that was taken, or one of length 0. Offsets must not decrease.
func (m *manifestReader) blockAt(offset int64) block {
	for m.block.length > 0 && m.block.end() <= offset {
		m.nextBlock()
	}

	return m.block
}

// has reports whether the entry that was taken has b. Calls must be in the order of offsets.
func (m *manifestReader) has(b block) bool {
	old := m.blockAt(b.offset)
	if b.kind == clonedBlock && old.kind == clonedBlock { // later passes may have replaced the rest of old
		return old.hash == b.hash && old.end() >= b.end()
	}

	return old == b
}

func (m *manifestReader) err() error {
	if m.in == nil {
		return nil
	}
	return m.in.err
}
