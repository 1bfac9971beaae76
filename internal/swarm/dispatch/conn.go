package dispatch

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// maxData is the size of the largest frame of a connection. With its encoding it fits into 32 KB, above which gRPC clears
// a buffer of 1 MB for each message.
const maxData = 32<<10 - 32

// messages is the part of a gRPC stream that a connection uses.
type messages interface {
	SendMsg(m any) error
	RecvMsg(m any) error
}

// conn is a connection between a manager and a node, as frames in a stream. It implements net.Conn
// and has CloseWrite. gRPC's flow control limits what is sent before the other end reads it.
//
// Each end tells the other that it will send no more (frame.End) or that it has closed the connection
// (frame.Closed). A stream that ends without that was lost.
type conn struct {
	stream messages
	peer   connAddr
	reason func(error) error // returns the error for a lost stream
	end    func()            // ends the stream and all calls on it; idempotent

	received chan []byte   // data in order; a frame waits here until it is read
	eof      chan struct{} // closed when the other end sends no more
	lost     chan struct{} // closed when the stream has ended
	err      error         // why it has ended; read it after lost is closed
	closed   chan struct{} // closed by Close
	once     sync.Once

	readBy, writeBy deadline

	reading sync.Mutex // guards rest
	rest    []byte

	writing sync.Mutex // guards ended, and orders the frames
	ended   bool       // End or Closed was sent
}

func newConn(stream messages, peer string, reason func(error) error, end func()) *conn {
	c := &conn{
		stream: stream, peer: connAddr(peer), reason: reason, end: sync.OnceFunc(end),
		received: make(chan []byte), eof: make(chan struct{}), lost: make(chan struct{}), closed: make(chan struct{}),
		readBy: deadline{passed: make(chan struct{})}, writeBy: deadline{passed: make(chan struct{})},
	}
	go c.receive()
	return c
}

// receive passes frames to Read until the stream ends.
func (c *conn) receive() {
	defer c.end()
	defer close(c.lost)
	for sawEnd := false; ; {
		f := new(frame)
		err := c.stream.RecvMsg(f)
		if err == nil && f.Err != nil {
			err = clusterport.FromWire(f.Err)
		}
		if err != nil {
			c.err = c.reason(err)
			return
		}
		if len(f.Data) > 0 && !sawEnd {
			select {
			case c.received <- f.Data:
			case <-c.closed: // as with TCP, the other end must not go on sending
				c.err = net.ErrClosed
				return
			}
		}
		if (f.End || f.Closed) && !sawEnd {
			sawEnd = true
			close(c.eof)
		}
		if f.Closed { // everything before it was read
			c.err = io.ErrClosedPipe
			return
		}
	}
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	switch {
	case isClosed(c.closed):
		return 0, net.ErrClosed
	case isClosed(c.readBy.wait()):
		return 0, os.ErrDeadlineExceeded
	case len(p) == 0:
		return 0, nil
	}
	if len(c.rest) == 0 {
		select {
		case c.rest = <-c.received:
		case <-c.eof:
			return 0, io.EOF
		case <-c.closed:
			return 0, net.ErrClosed
		case <-c.readBy.wait():
			return 0, os.ErrDeadlineExceeded
		case <-c.lost:
			if isClosed(c.eof) {
				return 0, io.EOF
			}
			return 0, c.err
		}
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// Write implements net.Conn. A write that is not done at its deadline ends the connection.
func (c *conn) Write(p []byte) (n int, err error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	defer c.watchWrite()()
	for len(p) > 0 {
		data := p[:min(len(p), maxData)]
		if err := c.send(&frame{Data: data}); err != nil {
			return n, err
		}
		n, p = n+len(data), p[len(data):]
	}
	return n, nil
}

// watchWrite ends the stream at the write deadline or when c is closed, unless the returned function is
// called before. Only the end of the stream interrupts a SendMsg that waits for the other end.
func (c *conn) watchWrite() (stop func()) {
	done := make(chan struct{})
	go func() {
		select {
		case <-c.writeBy.wait():
		case <-c.closed:
		case <-done:
		}
		if !isClosed(done) {
			c.end()
		}
	}()
	return func() { close(done) }
}

// send sends a frame. The caller holds writing.
func (c *conn) send(f *frame) error {
	writeErr := func() error {
		switch {
		case isClosed(c.closed):
			return net.ErrClosed
		case isClosed(c.writeBy.wait()):
			return os.ErrDeadlineExceeded
		case c.ended:
			return io.ErrClosedPipe
		case isClosed(c.lost):
			return c.err
		}
		return nil
	}
	if err := writeErr(); err != nil {
		return err
	}
	err := c.stream.SendMsg(f)
	if err == nil {
		return nil
	}
	if errors.Is(err, io.EOF) { // the stream has ended, and receive gets the reason
		<-c.lost
	}
	if cause := writeErr(); cause != nil {
		return cause
	}
	return c.reason(err)
}

// CloseWrite tells the other end that nothing more will be sent.
func (c *conn) CloseWrite() error {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.ended {
		return nil
	}
	defer c.watchWrite()()
	err := c.send(&frame{End: true})
	c.ended = true
	return err
}

// Close implements net.Conn. What was written before still arrives. The stream ends when the other
// end has read it.
func (c *conn) Close() error {
	c.once.Do(func() {
		close(c.closed)
		go func() {
			c.writing.Lock() // a pending write ends now
			defer c.writing.Unlock()
			c.ended = true
			if c.stream.SendMsg(&frame{Closed: true}) != nil {
				c.end()
			}
		}()
	})
	return nil
}

// Lost reports whether the stream has ended. Unlike EOF, it tells that the other end reads no more either.
func (c *conn) Lost() bool { return isClosed(c.lost) }

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return connAddr("") }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.peer }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	c.readBy.set(t)
	c.writeBy.set(t)
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.readBy.set(t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.writeBy.set(t)
	return nil
}

// connAddr is the id of the node at an end of a connection.
type connAddr string

// Network implements net.Addr.
func (connAddr) Network() string { return "swarm" }

func (a connAddr) String() string { return string(a) }

// deadline is a point in time that can be changed while goroutines wait for it, like that of net.Pipe.
type deadline struct {
	mu     sync.Mutex // guards the fields below
	timer  *time.Timer
	passed chan struct{} // closed at the deadline
}

func (d *deadline) set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil && !d.timer.Stop() {
		<-d.passed // the timer is closing it
	}
	d.timer = nil
	expired, left := isClosed(d.passed), time.Until(t)
	if !t.IsZero() && left <= 0 {
		if !expired {
			close(d.passed)
		}
		return
	}
	if expired {
		d.passed = make(chan struct{})
	}
	if passed := d.passed; !t.IsZero() {
		d.timer = time.AfterFunc(left, func() { close(passed) })
	}
}

// wait returns a channel that is closed at the deadline.
func (d *deadline) wait() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.passed
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
