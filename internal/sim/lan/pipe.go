package lan

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// conn is one end of a TCP connection. Data arrives complete and in order, after the delay of the
// hosts' network. If the link is broken, it arrives when the link is restored. Only readers block:
// a goroutine that blocks while it holds a mutex would stop the fake clock.
type conn struct {
	lan           *LAN
	local, remote end
	userTimeout   time.Duration // see Process.Dial; if it is zero, a broken link closes the connection after connTimeout
	in            *stream
	out           *stream
}

// end says where one end of a connection is.
type end struct {
	host    netip.Addr
	addr    netip.AddrPort
	process *Process // nil for the daemon of the host
}

// endAt returns the end of a daemon at an address of its host.
func endAt(addr netip.AddrPort) end { return end{host: addr.Addr(), addr: addr} }

func (e end) isDaemonOf(host netip.Addr) bool { return e.host == host && e.process == nil }

// stream is one direction of a connection.
type stream struct {
	mu       sync.Mutex // guards the fields below
	segments []segment
	ended    bool          // the writer has closed it
	closed   bool          // the reader has closed it
	expired  bool          // the reader has given up on a broken link
	deadline time.Time     // read deadline; zero: none
	wake     chan struct{} // closed and replaced at each change
}

// segment is the data of one write, with its time of arrival.
type segment struct {
	b   []byte
	due time.Time
}

// change runs f with the lock held, and wakes the blocked readers.
func (s *stream) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	close(s.wake)
	s.wake = make(chan struct{})
}

// pair creates a connection.
func (l *LAN) pair(a, b end, userTimeout time.Duration) (near, far *conn) {
	there, back := &stream{wake: make(chan struct{})}, &stream{wake: make(chan struct{})}
	near = &conn{lan: l, local: a, remote: b, userTimeout: userTimeout, in: back, out: there}
	far = &conn{lan: l, local: b, remote: a, userTimeout: userTimeout, in: there, out: back}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[near], l.conns[far] = true, true
	return near, far
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	for {
		n, wake, retryAfter, err := c.tryRead(b)
		if n > 0 || err != nil {
			return n, err
		}
		if retryAfter == 0 {
			<-wake
			continue
		}
		t := time.NewTimer(retryAfter)
		select {
		case <-wake:
		case <-t.C:
		}
		t.Stop()
	}
}

// tryRead reads data that has arrived. If there is none, it returns when to try again: when wake is
// closed or, unless it is 0, after retryAfter.
func (c *conn) tryRead(b []byte) (n int, wake chan struct{}, retryAfter time.Duration, err error) {
	s, now := c.in, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	linked := c.linked() // while s.mu is held: restoring a link closes s.wake
	switch {
	case s.expired:
		return 0, nil, 0, &net.OpError{Op: "read", Net: "tcp", Err: syscall.ETIMEDOUT}
	case s.closed:
		return 0, nil, 0, net.ErrClosed
	case !s.deadline.IsZero() && !now.Before(s.deadline):
		return 0, nil, 0, os.ErrDeadlineExceeded
	case linked && len(s.segments) > 0 && !now.Before(s.segments[0].due):
		n = copy(b, s.segments[0].b)
		if s.segments[0].b = s.segments[0].b[n:]; len(s.segments[0].b) == 0 {
			s.segments = s.segments[1:]
		}
		return n, nil, 0, nil
	case linked && len(s.segments) == 0 && s.ended:
		return 0, nil, 0, io.EOF
	case linked && len(s.segments) > 0:
		retryAfter = s.segments[0].due.Sub(now)
	}
	if !s.deadline.IsZero() {
		if left := s.deadline.Sub(now); retryAfter == 0 || left < retryAfter {
			retryAfter = left
		}
	}
	return 0, s.wake, retryAfter, nil
}

// Readable reports whether data or the end of the connection has arrived.
func (c *conn) Readable() bool {
	s := c.in
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !c.linked() {
		return s.closed
	}
	if len(s.segments) > 0 {
		return !time.Now().Before(s.segments[0].due)
	}
	return s.ended
}

// expire ends the connection if its link is still broken.
func (c *conn) expire() {
	if c.linked() {
		return
	}
	if c.userTimeout != 0 {
		c.in.change(func() { c.in.expired = !c.in.closed })
	}
	c.Close()
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) {
	linked := c.linked()
	delay, corruptAt := c.lan.faults(c.local.host, c.remote.host)
	sent := slices.Clone(b)
	if corruptAt >= 0 && len(sent) > 0 {
		sent[corruptAt%len(sent)] ^= 0x10
	}
	var err error
	c.out.change(func() {
		switch {
		case c.out.ended:
			err = net.ErrClosed
		case c.out.closed && linked:
			err = &net.OpError{Op: "write", Net: "tcp", Err: syscall.ECONNRESET}
		case len(b) > 0:
			due := time.Now().Add(delay)
			if n := len(c.out.segments); n > 0 && due.Before(c.out.segments[n-1].due) {
				due = c.out.segments[n-1].due
			}
			c.out.segments = append(c.out.segments, segment{sent, due})
		}
	})
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.lan.mu.Lock()
	delete(c.lan.conns, c)
	c.lan.mu.Unlock()
	c.out.change(func() { c.out.ended = true })
	c.in.change(func() { c.in.closed, c.in.segments = true, nil })
	return nil
}

// CloseWrite ends the data that this side sends.
func (c *conn) CloseWrite() error {
	c.out.change(func() { c.out.ended = true })
	return nil
}

func (c *conn) linked() bool {
	c.lan.mu.Lock()
	defer c.lan.mu.Unlock()
	return c.lan.reaches(c.local.host, c.remote.host)
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local.addr) }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote.addr) }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.change(func() { c.in.deadline = t })
	return nil
}

// SetWriteDeadline implements net.Conn. Writes never block.
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
