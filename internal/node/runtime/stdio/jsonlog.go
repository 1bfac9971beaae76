package stdio

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// Log appends lines to a file in Docker's json-file format, one object per line:
// {"log":"text\n","stream":"stdout","attrs":{},"time":"RFC 3339"}. attrs is omitted if the container has none.
// Text without a newline is a part of a longer line, or the unfinished last line. A Log is not safe for
// concurrent use.
//
// An error only loses the lines that it is returned for, and the next write begins with a line that says how many.
// The log continues in its current file, and retries a failed rotation later.
type Log struct {
	path       string
	maxSize    int64
	maxFiles   int
	attrs      string
	compressor *compressor // nil if rotated files are not compressed

	f     *faultfs.File
	size  int64
	moved bool // f was rotated, but the new file could not be opened yet
	torn  bool // f ends in the middle of a line
	buf   []byte
	lost  loss // what is missing at the end of f

	at    time.Time // time of the last line; consecutive lines often share it
	stamp []byte    // at, formatted
}

// loss describes consecutive lines that could not be written.
type loss struct {
	lines int
	at    time.Time // not after the time of any later line
	err   error
}

// OpenLog opens the log that s describes for appending.
func OpenLog(s Spec) (l *Log, err error) {
	l = &Log{path: s.Log, maxSize: s.MaxSize, maxFiles: max(s.MaxFiles, 1), attrs: s.Attrs}
	if s.Compress && l.maxFiles > 1 {
		l.compressor = &compressor{stop: make(chan struct{})}
	}
	l.f, l.size, err = openFile(l.path)
	l.torn = l.size > 0 && !endsLine(l.path, l.size)
	return l, err
}

// endsLine reports whether the last byte of a file is a newline. After a power cut it may not be.
func endsLine(path string, size int64) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	var last [1]byte
	_, err = f.ReadAt(last[:], size-1)
	return err == nil && last[0] == '\n'
}

func openFile(path string) (*faultfs.File, int64, error) {
	f, err := faultfs.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
	if err != nil {
		return nil, 0, err
	}
	st, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, st.Size(), nil
}

// Append adds one line, or a part of one. It may stay in memory until Flush.
func (l *Log) Append(t time.Time, s Stream, line []byte) error {
	from := len(l.buf)
	l.buf = l.appendEntry(l.buf, t, s, line)
	// The log is rotated before a line that would exceed maxSize, unless that line is the first of its file.
	if l.maxSize > 0 && l.size+int64(from) > 0 && l.size+int64(len(l.buf)) > l.maxSize {
		return l.rotateAt(from)
	}
	if len(l.buf) > flushAt {
		return l.Flush()
	}
	return nil
}

// appendEntry appends a line in the format of the file to b.
func (l *Log) appendEntry(b []byte, t time.Time, s Stream, line []byte) []byte {
	b = append(b, `{"log":`...)
	b = appendText(b, line)
	b = append(b, `,"stream":"`...)
	b = append(b, s.String()...)
	if l.attrs != "" {
		b = append(b, `","attrs":`...)
		b = append(b, l.attrs...)
		b = append(b, `,"time":"`...)
	} else {
		b = append(b, `","time":"`...)
	}
	if !t.Equal(l.at) {
		l.at, l.stamp = t, t.UTC().AppendFormat(l.stamp[:0], time.RFC3339Nano)
	}
	b = append(b, l.stamp...)
	return append(b, "\"}\n"...)
}

// appendText appends a line as a JSON string. Most lines need no escaping, and bypass the slower encoder.
func appendText(b, line []byte) []byte {
	text, hasNewline := bytes.CutSuffix(line, []byte("\n"))
	for _, c := range text {
		if c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			quoted, _ := json.Marshal(string(line)) // cannot fail for a string
			return append(b, quoted...)
		}
	}
	b = append(append(b, '"'), text...)
	if hasNewline {
		b = append(b, `\n`...)
	}
	return append(b, '"')
}

// flushAt is the buffer size at which Append flushes.
const flushAt = 32 << 10

// rotateAt writes the buffer up to from, rotates, and keeps the rest for the new file.
func (l *Log) rotateAt(from int) error {
	rest := append([]byte(nil), l.buf[from:]...)
	l.buf = l.buf[:from]
	err := l.Flush()
	if err == nil {
		err = l.rotate()
	}
	l.buf = append(l.buf[:0], rest...)
	return err
}

// Flush writes the buffered lines. Those that cannot be written are dropped.
func (l *Log) Flush() error {
	at, rest := l.at, l.buf
	err := l.markLoss()
	if err == nil {
		rest, err = l.write(l.buf)
	}
	if lines := bytes.Count(rest, []byte("\n")); lines > 0 {
		if l.lost.lines == 0 {
			l.lost.at, l.lost.err = at, cmp.Or(errors.Unwrap(err), err) // without the file's path
		}
		l.lost.lines += lines
	}
	if l.buf = l.buf[:0]; cap(l.buf) > flushAt {
		l.buf = nil
	}
	return err
}

// markLoss writes a line to stderr in place of the lines that were dropped, if there are any.
func (l *Log) markLoss() error {
	if l.lost.lines == 0 {
		return nil
	}
	what := fmt.Sprintf("%d lines are", l.lost.lines)
	if l.lost.lines == 1 {
		what = "1 line is"
	}
	rest, err := l.write(l.appendEntry(nil, l.lost.at, Stderr, fmt.Appendf(nil, "skep: %s missing here: %v\n", what, l.lost.err)))
	if len(rest) == 0 {
		l.lost = loss{}
	}
	return err
}

// write appends entries to the file, and returns the part of them that is lost.
func (l *Log) write(entries []byte) (rest []byte, err error) {
	if len(entries) == 0 {
		return nil, nil
	}
	if l.torn { // terminate a partial write, so that it does not corrupt the next line
		entries = append([]byte{'\n'}, entries...)
	}
	n, err := l.f.Write(entries)
	l.size += int64(n)
	if n > 0 {
		l.torn = entries[n-1] != '\n'
	}
	return bytes.TrimPrefix(entries[n:], []byte("\n")), err // the next write adds that newline
}

// rotate renames the files and starts a new one. Readers that have the old one open read it to its end.
func (l *Log) rotate() error {
	if l.compressor != nil {
		l.compressor.done.Wait() // it must not be working on the files that are renamed
	}
	if !l.moved {
		if err := l.shift(); err != nil {
			return err
		}
		l.moved = true
	}
	f, size, err := openFile(l.path)
	if err != nil {
		return err
	}
	_ = l.f.Close() // its lines have been written
	l.f, l.size, l.moved, l.torn = f, size, false, false
	if l.maxFiles == 1 {
		return faultfs.Remove(rotated(l.path, 1))
	}
	if l.compressor != nil {
		l.compressor.run(l.path, l.maxFiles)
	}
	return nil
}

// shift increments the numbers of the files, up to the first gap. A failed attempt leaves a gap, and retries
// must not drop the oldest file each time.
func (l *Log) shift() error {
	free := 1
	for free < l.maxFiles-1 && rotatedExists(l.path, free) {
		free++
	}
	for i := free; i > 0; i-- {
		if err := l.move(i-1, i); err != nil {
			return err
		}
	}
	return nil
}

// rotatedExists reports whether a log has an i-th file, compressed or not.
func rotatedExists(path string, i int) bool {
	_, plainErr := os.Lstat(rotated(path, i))
	_, gzipErr := os.Lstat(rotated(path, i) + gzipSuffix)
	return !errors.Is(plainErr, os.ErrNotExist) || !errors.Is(gzipErr, os.ErrNotExist)
}

// move renames file number from to number to, compressed or not. With compression, it also removes the file that had
// the number to in the other form.
func (l *Log) move(from, to int) error {
	err := faultfs.Rename(rotated(l.path, from), rotated(l.path, to))
	if l.compressor == nil || err != nil && !errors.Is(err, os.ErrNotExist) {
		return ignoreNotExist(err)
	}
	if err != nil {
		err = faultfs.Remove(rotated(l.path, to))
	}
	if err := ignoreNotExist(err); err != nil {
		return err
	}
	err = faultfs.Rename(rotated(l.path, from)+gzipSuffix, rotated(l.path, to)+gzipSuffix)
	if errors.Is(err, os.ErrNotExist) {
		err = faultfs.Remove(rotated(l.path, to) + gzipSuffix)
	}
	return ignoreNotExist(err)
}

// ignoreNotExist returns nil if err is os.ErrNotExist, and err otherwise.
func ignoreNotExist(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// Close flushes the buffer and closes the file.
func (l *Log) Close() error {
	if l.compressor != nil {
		l.compressor.close()
	}
	return errors.Join(l.Flush(), l.f.Close())
}

// rotated returns the path of the i-th file of a log. File 0 is the current one.
func rotated(path string, i int) string {
	if i == 0 {
		return path
	}
	return fmt.Sprintf("%s.%d", path, i)
}
