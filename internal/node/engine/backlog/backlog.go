// Package backlog buffers output that a client has not read yet, so that a slow client delays neither the
// container nor other clients: first in memory, then on disk, up to a limit. It does not interpret the
// output. engine has one for each attached client.
package backlog

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

// ErrSlow is returned to the writer and the reader after the backlog was full, and the reader read
// nothing, for Config.StallTimeout. The unread output is dropped.
var ErrSlow = errors.New("the client reads too slowly: output was dropped")

// Config has the limits of a backlog.
type Config struct {
	Memory       int64         // bytes kept in memory
	Disk         int64         // bytes kept on disk once Memory is full
	Dir          string        // the directory of the files, which are unlinked
	StallTimeout time.Duration // how long a full backlog waits for a reader that reads nothing; if zero, for ever
	// SourceExited returns a channel that is closed when the source of the output has exited. The rest of
	// its output is then accepted beyond the limits, so that the source can be released. It may
	// be nil.
	SourceExited func() <-chan struct{}
}

// Backlog is a buffered pipe for one writer and one reader.
type Backlog struct {
	cfg    Config
	room   chan struct{} // capacity 1: the reader has read
	more   chan struct{} // capacity 1: the writer has written, or ended
	closed chan struct{}

	mu     sync.Mutex
	chunks []*chunk // the oldest first; only the last is written to
	unread int64
	err    error // returned after the last byte; nil before End
}

// chunk is a part of the output. The bytes between from and to are unread.
type chunk struct {
	mem      []byte
	file     *os.File // instead of mem
	from, to int64
}

// The sizes of chunks. Memory and disk space are released a chunk at a time.
const (
	memChunk  = 64 << 10
	fileChunk = 4 << 20
)

// maxAfterExit is how many bytes are accepted beyond the limits after the source has exited. It is more than pipes and
// sockets can hold.
const maxAfterExit = 4 << 20

// New returns an empty backlog. Its reader closes it.
func New(cfg Config) *Backlog {
	return &Backlog{cfg: cfg, room: make(chan struct{}, 1), more: make(chan struct{}, 1), closed: make(chan struct{})}
}

// Write implements io.Writer. It blocks only while the backlog is full.
func (b *Backlog) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		m := b.add(p[n:])
		if n += m; m == 0 {
			err = b.wait()
		}
	}
	return n, err
}

// End ends the output: the reader gets err, usually io.EOF, after the last byte.
func (b *Backlog) End(err error) {
	b.mu.Lock()
	if b.err == nil {
		b.err = err
	}
	b.mu.Unlock()
	signal(b.more)
}

// add adds as much of p as fits now, and returns the number of bytes added.
func (b *Backlog) add(p []byte) int {
	memoryLimit, totalLimit := b.cfg.Memory, b.cfg.Memory+b.cfg.Disk
	if b.sourceExited() {
		memoryLimit = totalLimit + maxAfterExit // the rest of the output goes to memory
	}
	b.mu.Lock()
	last := b.last()
	if b.err != nil || b.unread >= max(memoryLimit, totalLimit) {
		b.mu.Unlock()
		return 0
	}
	if room := memoryLimit - b.unread; room > 0 {
		if last == nil || last.file != nil || last.to >= memChunk {
			last = &chunk{}
			b.chunks = append(b.chunks, last)
		}
		p = p[:min(int64(len(p)), room)]
		last.mem = append(last.mem, p...)
		b.grow(last, len(p))
		return len(p)
	}
	p = p[:min(int64(len(p)), totalLimit-b.unread)]
	b.mu.Unlock()
	if last == nil || last.file == nil || last.to >= fileChunk {
		if last = b.newFile(); last == nil {
			return 0 // an error counts as a full disk
		}
	}
	n, _ := last.file.WriteAt(p, last.to) // here too, an error counts as a full disk
	b.mu.Lock()
	b.grow(last, n)
	return n
}

// grow counts n bytes that were added to c, unlocks mu and wakes the reader.
func (b *Backlog) grow(c *chunk, n int) {
	c.to += int64(n)
	b.unread += int64(n)
	b.mu.Unlock()
	signal(b.more)
}

func (b *Backlog) last() *chunk {
	if len(b.chunks) == 0 {
		return nil
	}
	return b.chunks[len(b.chunks)-1]
}

// newFile adds a chunk on disk, whose file is unlinked so that it vanishes with the process. It returns nil if the file
// cannot be created or the backlog is closed.
func (b *Backlog) newFile() *chunk {
	f, err := os.CreateTemp(b.cfg.Dir, "backlog")
	if err != nil {
		return nil
	}
	_ = os.Remove(f.Name())
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isClosed() {
		_ = f.Close()
		return nil
	}
	c := &chunk{file: f}
	b.chunks = append(b.chunks, c)
	return c
}

// wait waits until there may be room.
func (b *Backlog) wait() error {
	b.mu.Lock()
	err := b.err
	b.mu.Unlock()
	if err != nil {
		return err
	}
	var expired <-chan time.Time
	if b.cfg.StallTimeout > 0 {
		t := time.NewTimer(b.cfg.StallTimeout)
		defer t.Stop()
		expired = t.C
	}
	var exited <-chan struct{}
	if b.cfg.SourceExited != nil && !b.sourceExited() {
		exited = b.cfg.SourceExited()
	}
	select {
	case <-b.room:
		return nil
	case <-exited:
		return nil
	case <-b.closed:
		return io.ErrClosedPipe
	case <-expired:
		b.drop(ErrSlow)
		return ErrSlow
	}
}

// sourceExited reports whether the channel of Config.SourceExited is closed.
func (b *Backlog) sourceExited() bool {
	if b.cfg.SourceExited == nil {
		return false
	}
	select {
	case <-b.cfg.SourceExited():
		return true
	default:
		return false
	}
}

// Read implements io.Reader. It blocks while there is nothing to read.
func (b *Backlog) Read(p []byte) (int, error) {
	for {
		b.mu.Lock()
		c := b.first()
		if c == nil {
			err := b.err
			b.mu.Unlock()
			if err != nil {
				return 0, err
			}
			select {
			case <-b.more:
				continue
			case <-b.closed:
				return 0, io.ErrClosedPipe
			}
		}
		p = p[:min(int64(len(p)), c.to-c.from)]
		n := copy(p, c.mem[min(c.from, int64(len(c.mem))):]) // copies nothing from a chunk on disk
		b.mu.Unlock()
		if c.file != nil {
			var err error
			if n, err = c.file.ReadAt(p, c.from); n == 0 && err != nil {
				return 0, b.readError(err)
			}
		}
		b.mu.Lock()
		c.from += int64(n)
		b.unread -= int64(n)
		b.mu.Unlock()
		signal(b.room)
		return n, nil
	}
}

// first returns the oldest chunk with unread bytes, and frees those before it, but not the last one,
// which the writer may use. mu is held.
func (b *Backlog) first() *chunk {
	for len(b.chunks) > 0 {
		c := b.chunks[0]
		if c.from < c.to {
			return c
		}
		if len(b.chunks) == 1 {
			return nil
		}
		c.free()
		b.chunks = b.chunks[1:]
	}
	return nil
}

// readError returns the error to report for a failed read of a chunk's file: the reason why the output was dropped, if
// it was, and otherwise err.
func (b *Backlog) readError(err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil && !errors.Is(b.err, io.EOF) {
		return b.err
	}
	return err
}

// drop frees all chunks. Writer and reader then get err.
func (b *Backlog) drop(err error) {
	b.mu.Lock()
	b.err = err
	for _, c := range b.chunks {
		c.free()
	}
	b.chunks, b.unread = nil, 0
	b.mu.Unlock()
	signal(b.more)
}

// Close frees all chunks. Blocked calls return io.ErrClosedPipe.
func (b *Backlog) Close() error {
	b.mu.Lock()
	if b.isClosed() {
		b.mu.Unlock()
		return nil
	}
	close(b.closed)
	b.mu.Unlock()
	b.drop(io.ErrClosedPipe)
	return nil
}

func (b *Backlog) isClosed() bool {
	select {
	case <-b.closed:
		return true
	default:
		return false
	}
}

func (c *chunk) free() {
	if c.file != nil {
		_ = c.file.Close()
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
