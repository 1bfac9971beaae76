package stdio

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
)

// entryKind says how an entry of a log's file counts in a tail.
type entryKind int

const (
	corrupt  entryKind = iota
	linePart           // the line continues in a later entry
	lineEnd
)

// kindOf returns the kind of an entry. A short one ends its line even without a newline: it is the last of a run.
func kindOf(entry []byte) entryKind {
	if !bytes.HasSuffix(entry, []byte("\"}\n")) {
		return corrupt
	}
	if len(entry) < MaxLine {
		return lineEnd
	}
	e, ok := decode(entry)
	switch {
	case !ok:
		return corrupt
	case len(e.Text) >= MaxLine && !strings.HasSuffix(e.Text, "\n"):
		return linePart
	}
	return lineEnd
}

// tail counts the lines of a log from its end.
type tail struct {
	left  int  // how many more lines are wanted
	begun bool // the last entry has been counted; it counts as a line even if that is unfinished
}

// seekTail drops all but the last n lines.
func (l *Reader) seekTail(n int) error {
	t := tail{left: n}
	for i, p := range slices.Backward(l.next) {
		seek := t.seekPlain
		if p.z != nil {
			seek = t.seekCompressed
		}
		found, err := seek(p)
		if err != nil {
			return err
		}
		if found {
			closeSegments(l.next[:i])
			l.next = l.next[i:]
			break
		}
	}
	return nil
}

// takes counts the next entry, going backwards, and reports whether it is still in the tail.
func (t *tail) takes(kind entryKind) bool {
	if kind == lineEnd || kind == linePart && !t.begun {
		t.left, t.begun = t.left-1, true
	}
	return t.left >= 0
}

// seekPlain positions a file at the start of the tail, and reports whether that is in the file. Otherwise the file
// stays at its beginning.
func (t *tail) seekPlain(p *segment) (found bool, err error) {
	st, err := p.f.Stat()
	if err != nil {
		return false, err
	}
	var buf []byte // the bytes before end that have been read
	for end := st.Size(); end > 0; {
		start := bytes.LastIndexByte(buf[:max(len(buf)-1, 0)], '\n') + 1
		// If buf does not reach back to the start of its last entry, more of the file is read, up to longestEntry.
		if before := end - int64(len(buf)); start == 0 && before > 0 && len(buf) < longestEntry {
			chunk := make([]byte, min(before, int64(max(64<<10, len(buf)))))
			if _, err := p.f.ReadAt(chunk, before-int64(len(chunk))); err != nil {
				return false, err
			}
			buf = append(chunk, buf...)
			continue
		}
		if !t.takes(kindOf(buf[start:])) {
			_, err := p.f.Seek(end, io.SeekStart)
			return true, err
		}
		end, buf = end-int64(len(buf)-start), buf[:start]
	}
	return false, nil
}

// seekCompressed is seekPlain for a file that can only be read forwards.
func (t *tail) seekCompressed(p *segment) (found bool, err error) {
	lines, unfinished := 0, false
	for kind, ok := p.skip(); ok; kind, ok = p.skip() {
		if kind != corrupt {
			unfinished = kind == linePart
		}
		if kind == lineEnd {
			lines++
		}
	}
	if unfinished && !t.begun {
		lines++
	}
	if _, err := p.f.Seek(0, io.SeekStart); err != nil {
		return false, err
	}
	if err := p.z.Reset(p.f); err != nil {
		return false, nil // corrupt: it has no lines
	}
	p.r = nil
	t.left, t.begun = t.left-lines, t.begun || lines > 0
	for excess := -t.left; excess > 0; {
		kind, ok := p.skip()
		if kind == lineEnd || !ok {
			excess--
		}
	}
	return t.left < 0, nil
}

// skip skips one entry of any length and returns its kind. It returns false at the end of the file.
func (p *segment) skip() (entryKind, bool) {
	var entry []byte
	for {
		part, err := p.reader().ReadSlice('\n')
		if len(entry) < longestEntry {
			entry = append(entry, part...)
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return kindOf(entry), len(entry) > 0
		}
	}
}
