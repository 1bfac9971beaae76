package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxPayload is the longest body that a connPool sends. It fits into the socket's buffers, so that writing it
// never waits for a task that answers before it reads.
const maxPayload = 4 << 10

// outgoing is a normalized request, with the host and the whole body for the task.
type outgoing struct {
	*http.Request
	host    string
	payload []byte
	client  interface{ sendHints(http.Header) }
}

// repeatable reports whether the request may be sent again after a task may have received it.
func (req outgoing) repeatable() bool { return isSafe(req.Method) && req.payload == nil }

// connPool sends requests with a short body or none over keep-alive HTTP/1.1 connections, in the goroutine of the
// caller. http.Transport passes each request through two more goroutines.
type connPool struct {
	alive   context.Context // see dialTask
	network Network
	address string

	mu    sync.Mutex
	idle  []*conn     // the most recently used one is last
	sweep *time.Timer // closes connections that are idle for too long; nil if no sweep is pending
}

// conn is a connection of a connPool, and the body of its current response.
type conn struct {
	pool      *connPool
	socket    *taskConn
	raw       syscall.RawConn  // nil on a simulated network
	limit     io.LimitedReader // bounds the header of a response
	reader    *bufio.Reader
	writer    *bufio.Writer
	idleSince time.Time
	abort     func() // closes the socket; called when the request's context ends

	body     io.Reader
	ended    bool // body has returned io.EOF
	reusable bool
	detach   func() bool // stops the request's context from calling abort; false if it is too late
}

var (
	// errStale means that an idle connection was closed or had unsolicited data. Nothing was sent on it.
	errStale = errors.New("stale connection")
	// errNoResponse means that a reused connection failed before the first byte of a response.
	errNoResponse = errors.New("no response on a kept connection")
)

// roundTrip sends a request. The caller must close the body of the response, once.
func (p *connPool) roundTrip(req outgoing) (*http.Response, error) {
	for {
		c := p.takeIdle()
		if c != nil && !req.repeatable() && time.Since(c.idleSince) >= freshIdle {
			c.socket.Close() // the new connection takes its place, so that the pool does not grow
			c = nil
		}

		reused := c != nil
		if !reused {
			var err error
			if c, err = p.dial(req.Context()); err != nil {
				return nil, err
			}
		}
		c.detach = context.AfterFunc(req.Context(), c.abort)
		resp, err := c.roundTrip(req, reused)
		if err == nil {
			return resp, nil
		}
		c.detach()
		c.socket.Close()
		// Only a stale idle connection is replaced here, since nothing was sent on it.
		if err != errStale || !reused {
			return nil, err
		}
	}
}

func (p *connPool) dial(ctx context.Context) (*conn, error) {
	socket, err := dialTask(ctx, p.alive, p.network, p.address, 8*time.Second) // TCP_USER_TIMEOUT, not the timeout of the dial
	if err != nil {
		return nil, err
	}
	c := &conn{pool: p, socket: socket, writer: bufio.NewWriter(socket), abort: func() { socket.Close() }}
	c.limit.R = socket
	c.reader = bufio.NewReader(&c.limit)
	if p.network != nil {
		return c, nil
	}
	if c.raw, err = socket.tcpConn.(*net.TCPConn).SyscallConn(); err != nil {
		socket.Close()
		return nil, err
	}
	return c, nil
}

func (p *connPool) takeIdle() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	c := p.idle[last]
	p.idle[last], p.idle = nil, p.idle[:last]
	return c
}

// putIdle keeps a connection, and reports whether there was room for it.
func (p *connPool) putIdle(c *conn) bool {
	c.idleSince = time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == maxIdle {
		return false
	}
	p.idle = append(p.idle, c)
	p.scheduleSweep()
	return true
}

// scheduleSweep starts the timer that closes old idle connections, unless it is running. The caller holds p.mu.
func (p *connPool) scheduleSweep() {
	if p.sweep == nil && len(p.idle) > 0 {
		p.sweep = time.AfterFunc(backendIdle/2, func() { p.closeIdle(backendIdle) })
	}
}

// closeIdle closes the connections that have been idle for at least the given time.
func (p *connPool) closeIdle(age time.Duration) {
	p.mu.Lock()
	n := 0
	for n < len(p.idle) && time.Since(p.idle[n].idleSince) >= age {
		n++
	}
	old := slices.Clone(p.idle[:n])
	p.idle = slices.Delete(p.idle, 0, n)
	if p.sweep != nil {
		p.sweep.Stop()
		p.sweep = nil
	}
	p.scheduleSweep()
	p.mu.Unlock()
	for _, c := range old {
		c.socket.Close()
	}
}

// roundTrip sends a request and reads the header of the final response. reused means that c has served a request
// before, so the task may have closed it: a failure before the first byte then wraps errNoResponse.
func (c *conn) roundTrip(req outgoing, reused bool) (*http.Response, error) {
	c.limit.N = maxResponseHeader
	err := c.send(req)
	if err == nil {
		_, err = c.reader.Peek(1)
	}
	if err != nil && err != errStale && reused {
		err = fmt.Errorf("%w: %w", errNoResponse, err)
	}
	if err != nil {
		return nil, err
	}
	for {
		resp, err := http.ReadResponse(c.reader, req.Request)
		if err != nil {
			return nil, err
		}
		if resp.StatusCode < http.StatusOK && resp.StatusCode != http.StatusSwitchingProtocols {
			if resp.StatusCode == http.StatusEarlyHints {
				req.client.sendHints(resp.Header)
			}
			continue // c.limit is not reset, so it also bounds the number of informational responses
		}
		c.limit.N = math.MaxInt64
		c.body, c.ended, c.reusable = resp.Body, resp.Body == http.NoBody, !resp.Close && resp.StatusCode >= http.StatusOK
		resp.Body = c
		return resp, nil
	}
}

// send writes a request and waits until the socket is readable. Data that is there before the request would be
// taken for its response, so send checks for it with a read. That costs no extra system call: otherwise the first
// read of the response would fail with EAGAIN.
func (c *conn) send(req outgoing) (err error) {
	if c.raw == nil {
		if c.socket.tcpConn.(simulatedConn).Readable() {
			return errStale
		}
		return req.write(c.writer)
	}

	written := false
	waitErr := c.raw.Read(func(fd uintptr) (done bool) {
		if written {
			return true
		}
		var one [1]byte
		if _, readErr := unix.Read(int(fd), one[:]); readErr != unix.EAGAIN {
			err = errStale
			return true
		}
		written, err = true, req.write(c.writer)
		return err != nil
	})
	if err != nil {
		return err
	}
	return waitErr
}

// write writes the request and flushes w, which keeps its first error.
func (req outgoing) write(w *bufio.Writer) error {
	for _, s := range [...]string{req.Method, " ", req.URL.RequestURI(), " HTTP/1.1\r\nHost: ", req.host, "\r\n"} {
		w.WriteString(s)
	}
	if req.payload != nil || !isSafe(req.Method) {
		w.WriteString("Content-Length: " + strconv.Itoa(len(req.payload)) + "\r\n")
	}
	req.Header.Write(w)
	w.WriteString("\r\n")
	w.Write(req.payload)
	return w.Flush()
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.body.Read(p)
	c.ended = err == io.EOF
	return n, err
}

// Close returns the connection to the pool if the request was not cancelled, exactly one whole response was read, the
// task keeps the connection alive, and the pool has room. Otherwise it closes the connection.
func (c *conn) Close() error {
	c.body = nil
	if c.detach() && c.ended && c.reusable && c.reader.Buffered() == 0 && c.pool.putIdle(c) {
		return nil
	}
	return c.socket.Close()
}
