package stdio

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"time"
)

// Entry is one line of a log.
type Entry struct {
	Time   time.Time
	Stream string
	Text   string
	Attrs  map[string]string // nil if it has none
}

// Reader reads a log from its oldest file to its newest. At the end, Next returns io.EOF until more is
// written.
type Reader struct {
	path string
	cur  *segment // nil before the first
	part []byte   // an unfinished line
	next []*segment
}

// longestEntry is larger than any valid line with its attributes. A longer line is corrupt, and the excess is
// not buffered.
const longestEntry = 4 << 20

// OpenReader opens a log at its last tail lines; at its beginning if tail < 0. A
// log that was never written to is empty.
func OpenReader(path string, tail int) (*Reader, error) {
	all, err := openSegments(path)
	if err != nil {
		return nil, err
	}
	l := &Reader{path: path, next: all}
	if tail >= 0 {
		err = l.seekTail(tail)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Next returns the next line, or io.EOF if there is none yet.
func (l *Reader) Next() (Entry, error) {
	for {
		if l.cur == nil && !l.advance() {
			return Entry{}, io.EOF
		}
		line, err := l.cur.reader().ReadSlice('\n')
		if len(l.part) < longestEntry {
			l.part = append(l.part, line...)
		}
		switch {
		case err == nil:
			e, ok := decode(l.part)
			l.part = l.part[:0]
			if ok {
				return e, nil
			}
		case errors.Is(err, bufio.ErrBufferFull):
		case errors.Is(err, io.EOF):
			if !l.advance() {
				return Entry{}, io.EOF
			}
		default:
			return Entry{}, err
		}
	}
}

// advance moves to the next file if the current one was rotated and has been read to its end.
func (l *Reader) advance() bool {
	if len(l.next) == 0 {
		l.next = l.followers()
	}
	if len(l.next) == 0 {
		return false
	}
	if l.cur != nil {
		if l.cur.hasGrown() {
			return true // written to between the last read and the rotation
		}
		l.cur.close()
	}
	l.cur, l.next = l.next[0], l.next[1:]
	l.part = l.part[:0]
	return true
}

// followers returns the files that are newer than the current one.
func (l *Reader) followers() []*segment {
	if l.cur != nil {
		if f, err := os.Open(l.path); err == nil {
			current := l.cur.is(&segment{f: f})
			_ = f.Close()
			if current {
				return nil
			}
		}
	}
	all, err := openSegments(l.path)
	if err != nil {
		return nil
	}
	if l.cur == nil {
		return all
	}
	for i, p := range slices.Backward(all) { // newest first, because inode numbers are reused
		if l.cur.is(p) {
			closeSegments(all[:i+1])
			return all[i+1:]
		}
	}
	return all // the current file was removed, so all of these are newer
}

// Close closes the files.
func (l *Reader) Close() error {
	closeSegments(l.next)
	if l.cur != nil {
		return l.cur.f.Close()
	}
	return nil
}

// decode parses one line of the file. It returns false if the line is corrupt.
func decode(line []byte) (Entry, bool) {
	if e, ok := decodePlain(line); ok {
		return e, true
	}
	if len(bytes.TrimSpace(line)) == 0 {
		return Entry{}, false
	}
	var raw struct {
		Log    string            `json:"log"`
		Stream string            `json:"stream"`
		Attrs  map[string]string `json:"attrs"`
		Time   time.Time         `json:"time"`
	}
	if json.Unmarshal(line, &raw) != nil {
		return Entry{}, false
	}
	return Entry{Time: raw.Time, Stream: raw.Stream, Text: raw.Log, Attrs: raw.Attrs}, true
}

// decodePlain is the fast path of decode, for lines that Append wrote without escapes. Most lines are like
// that, and a reader may decode millions.
func decodePlain(line []byte) (e Entry, ok bool) {
	line, ok = bytes.CutPrefix(line, []byte(`{"log":"`))
	text, line, hasStream := bytes.Cut(line, []byte(`","stream":"`))
	stream, line, hasTime := bytes.Cut(line, []byte(`","time":"`))
	line, hasEnd := bytes.CutSuffix(line, []byte("\"}\n"))
	if !ok || !hasStream || !hasTime || !hasEnd {
		return e, false
	}
	text, newline := bytes.CutSuffix(text, []byte(`\n`))
	if bytes.ContainsAny(text, `"\`) || bytes.ContainsAny(stream, `"\`) || e.Time.UnmarshalText(line) != nil {
		return Entry{}, false
	}
	if e.Text, e.Stream = string(text), string(stream); newline {
		e.Text += "\n"
	}
	return e, true
}
