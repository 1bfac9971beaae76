package stdio

import (
	"bufio"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"syscall"
)

// segment is one file of a log.
type segment struct {
	f             *os.File
	z             *gzip.Reader // nil if the file is not compressed
	originalInode string       // the inode of the original, if the file is compressed
	r             *bufio.Reader
}

// openSegments opens the files of a log, the oldest first.
func openSegments(path string) ([]*segment, error) {
	var all []*segment // the newest first
	for i := 0; ; i++ {
		p, err := openSegment(rotated(path, i))
		if errors.Is(err, os.ErrNotExist) {
			if i == 0 {
				continue // just rotated, or not created yet
			}
			break
		}
		if err != nil {
			closeSegments(all)
			return nil, err
		}
		if len(all) > 0 && all[len(all)-1].is(p) {
			p.close() // rotated during this loop
			continue
		}
		all = append(all, p)
	}
	slices.Reverse(all)
	return all, nil
}

// openSegment opens a file or its compressed version.
func openSegment(path string) (*segment, error) {
	f, err := os.Open(path)
	if err == nil {
		return &segment{f: f}, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if f, err = os.Open(path + gzipSuffix); err != nil {
		return nil, err
	}
	p := &segment{f: f}
	if p.z, err = gzip.NewReader(f); err != nil {
		p.z = new(gzip.Reader) // corrupt: it reads as empty
	}
	p.originalInode = p.z.Comment
	return p, nil
}

func closeSegments(all []*segment) {
	for _, p := range all {
		p.close()
	}
}

func (p *segment) close() { _ = p.f.Close() }

// is reports whether q is the same file as p, also if it was compressed since.
func (p *segment) is(q *segment) bool {
	if p.z == nil && q.z != nil {
		return q.originalInode == strconv.FormatUint(inode(p.f), 10)
	}
	a, erra := p.f.Stat()
	b, errb := q.f.Stat()
	return erra == nil && errb == nil && os.SameFile(a, b)
}

func inode(f *os.File) uint64 {
	st, err := f.Stat()
	if err != nil {
		return 0
	}
	if sys, ok := st.Sys().(*syscall.Stat_t); ok {
		return sys.Ino
	}
	return 0
}

// reader returns a reader at the segment's current position.
func (p *segment) reader() *bufio.Reader {
	switch {
	case p.r != nil:
	case p.z != nil:
		p.r = bufio.NewReader(lenientGzip{p.z})
	default:
		p.r = bufio.NewReader(p.f)
	}
	return p.r
}

// lenientGzip reports corruption as EOF, so that the following files can still be read.
type lenientGzip struct{ z *gzip.Reader }

func (u lenientGzip) Read(b []byte) (n int, err error) {
	if u.z.Header.Comment == "" {
		return 0, io.EOF // not written by compressor
	}
	if n, err = u.z.Read(b); err != nil {
		err = io.EOF
	}
	return n, err
}

// hasGrown reports whether the file has grown beyond the read position.
func (p *segment) hasGrown() bool {
	if p.z != nil || p.reader().Buffered() > 0 {
		return false
	}
	pos, err := p.f.Seek(0, io.SeekCurrent)
	if err != nil {
		return false
	}
	st, err := p.f.Stat()
	return err == nil && st.Size() > pos
}
