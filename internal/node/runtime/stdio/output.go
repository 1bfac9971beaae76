package stdio

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// The first byte that a client sends on the attach socket, and the answer.
const (
	wantOutput = 'a' // frames of everything written from now on
	wantNotify = 'w' // a byte after something was written, unless unread ones fill the socket
	ready      = 'r'
)

// writeTimeout is how long a client may block the output before it is disconnected. Clients are daemons, which
// buffer for their own clients, so only a hung daemon blocks.
const writeTimeout = 60 * time.Second

// Output copies one container's output to its log and to attached clients. It runs in the shim.
type Output struct {
	listener  net.Listener
	copies    sync.WaitGroup // the streams
	served    sync.WaitGroup // the listener and its connections
	done      chan struct{}
	forwarder *forwarder // nil if there is no collector

	mu      sync.Mutex // guards the fields below and serializes writes to the log
	log     *Log
	clients map[net.Conn]byte // wantOutput or wantNotify
	ended   bool
}

// OpenOutput opens the log, the socket and, with open, the feed for a collector. Close or Wait closes them.
func OpenOutput(s Spec, open OpenFeed) (*Output, error) {
	o := &Output{clients: map[net.Conn]byte{}, done: make(chan struct{})}
	if s.Target != "" {
		out, err := openForwarder(open, s.Target)
		if err != nil {
			return nil, fmt.Errorf("%s%w", LoggerErrorPrefix, err)
		}
		o.forwarder = out
	}
	if err := o.openFiles(s); err != nil {
		return nil, errors.Join(err, o.closeLog())
	}
	o.served.Go(o.accept)
	return o, nil
}

// LoggerErrorPrefix is Docker's prefix for the error of a log driver that did not start.
const LoggerErrorPrefix = "failed to initialize logging driver: "

func (o *Output) openFiles(s Spec) error {
	if s.Log != "" {
		l, err := OpenLog(s)
		if err != nil {
			return fmt.Errorf("container log: %w", err)
		}
		o.log = l
	}
	if err := os.Remove(s.Socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	ln, err := net.Listen("unix", s.Socket)
	o.listener = ln
	return err
}

func (o *Output) closeLog() error {
	if o.forwarder != nil {
		o.forwarder.close()
	}
	if o.log == nil {
		return nil
	}
	return o.log.Close()
}

// Run starts to copy the streams, and closes the output when they have ended. A nil stream is skipped. Run
// does not block.
func (o *Output) Run(stdout, stderr io.ReadCloser) {
	for s, r := range map[Stream]io.ReadCloser{Stdout: stdout, Stderr: stderr} {
		if r != nil {
			o.copies.Go(func() { o.copy(s, r) })
		}
	}
	go func() {
		o.copies.Wait()
		o.Close()
		close(o.done)
	}()
}

// Ended must be called when the container's init process has exited. A blocked collector then delays the
// remaining output for no longer than limit; the rest goes to the log only.
func (o *Output) Ended(limit time.Duration) {
	if o.forwarder != nil {
		time.AfterFunc(limit, o.forwarder.close)
	}
}

// Wait waits until all output is written, but no longer than limit, because another process may keep the
// container's output open. limit starts after the time that Ended allows the collector.
func (o *Output) Wait(limit time.Duration) {
	if o.forwarder != nil {
		select {
		case <-o.done:
		case <-o.forwarder.closed:
		}
	}
	select {
	case <-o.done:
	case <-time.After(limit):
		o.Close()
	}
}

// Close closes the log and disconnects the clients.
func (o *Output) Close() {
	o.mu.Lock()
	if o.ended {
		o.mu.Unlock()
		return
	}
	o.ended = true
	_ = o.closeLog() // already flushed; the error cannot be reported
	for c := range o.clients {
		_ = c.Close()
	}
	o.mu.Unlock()
	_ = o.listener.Close() // removes the socket too
	o.served.Wait()
}

// copy reads one stream to its end.
func (o *Output) copy(s Stream, r io.ReadCloser) {
	defer r.Close()
	buf := make([]byte, 8<<10)
	var part []byte // the unfinished line
	for {
		n, err := r.Read(buf)
		if n > 0 {
			part = o.process(s, buf[:n], part)
		}
		if err != nil {
			if len(part) > 0 {
				o.pass(s, nil, [][]byte{part})
			}
			return
		}
	}
}

// process passes on data, which continues the unfinished line part, and returns the new unfinished line.
func (o *Output) process(s Stream, data, part []byte) []byte {
	lines, rest := split(data, part)
	o.pass(s, data, lines)
	if cap(part) > MaxLine && len(rest) == 0 {
		return nil // do not keep a large line's memory
	}
	return append(part[:0], rest...) // after pass, because the first line may share memory with part
}

// split splits part followed by data into lines and an unfinished rest. None is longer than MaxLine.
func split(data, part []byte) (lines [][]byte, rest []byte) {
	for len(data) > 0 {
		end := bytes.IndexByte(data, '\n') + 1
		if end == 0 {
			end = len(data)
		}
		rest, data = data[:end], data[end:]
		if len(part) > 0 {
			rest, part = append(part, rest...), nil
		}
		for len(rest) > MaxLine || len(rest) == MaxLine && rest[MaxLine-1] != '\n' {
			lines, rest = append(lines, rest[:MaxLine]), rest[MaxLine:]
		}
		if len(rest) > 0 && rest[len(rest)-1] == '\n' {
			lines, rest = append(lines, rest), nil
		}
	}
	return lines, rest
}

// pass sends data to the clients, and lines to the log and the collector. A slow collector blocks only this
// stream.
func (o *Output) pass(s Stream, data []byte, lines [][]byte) {
	o.mu.Lock()
	now := time.Now() // under mu, so that it is earlier than the attach of any client that misses data
	if len(data) > 0 {
		o.send(s, data)
	}
	for _, line := range lines {
		o.append(now, s, line)
	}
	o.flush()
	o.notify()
	o.mu.Unlock()
	if o.forwarder != nil {
		o.forwarder.lines(now, s, lines)
	}
}

func (o *Output) append(t time.Time, s Stream, line []byte) {
	if o.log != nil && !o.ended {
		// A full disk must not stop the container; the log counts the line as lost.
		_ = o.log.Append(t, s, line)
	}
}

func (o *Output) flush() {
	if o.log != nil && !o.ended {
		_ = o.log.Flush()
	}
}

// send writes a frame (stream, length, data) to each client that wants output.
func (o *Output) send(s Stream, data []byte) {
	var frame []byte
	deadline := time.Now().Add(writeTimeout) // for all clients together
	for c, want := range o.clients {
		if want != wantOutput {
			continue
		}
		if frame == nil {
			frame = make([]byte, 5, 5+len(data))
			frame[0] = byte(s)
			binary.BigEndian.PutUint32(frame[1:], uint32(len(data)))
			frame = append(frame, data...)
		}
		// Each client gets at least a second, even if an earlier one has used up the time.
		if earliest := time.Now().Add(time.Second); deadline.Before(earliest) {
			deadline = earliest
		}
		_ = c.SetWriteDeadline(deadline)
		if _, err := c.Write(frame); err != nil {
			delete(o.clients, c)
			_ = c.Close()
		}
	}
}

// notify sends a byte to the clients that want notifications. It does not block: a client with a full socket has
// unread ones. o.mu must be held.
func (o *Output) notify() {
	for c, want := range o.clients {
		if want != wantNotify {
			continue
		}
		if raw, err := c.(*net.UnixConn).SyscallConn(); err == nil {
			_ = raw.Write(func(fd uintptr) bool {
				_, _ = syscall.Write(int(fd), []byte{wantNotify})
				return true // do not wait until the socket is writable
			})
		}
	}
}

func (o *Output) accept() {
	for {
		c, err := o.listener.Accept()
		if err != nil {
			return
		}
		o.served.Go(func() { o.serve(c) })
	}
}

// serve registers a client and returns when it has disconnected.
func (o *Output) serve(c net.Conn) {
	defer c.Close()
	var want [1]byte
	_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
	if _, err := io.ReadFull(c, want[:]); err != nil {
		return
	}
	_ = c.SetReadDeadline(time.Time{})
	o.mu.Lock()
	if o.ended {
		o.mu.Unlock()
		return
	}
	_, err := c.Write([]byte{ready})
	if err == nil {
		o.clients[c] = want[0]
	}
	o.mu.Unlock()
	_, _ = io.Copy(io.Discard, c) // until the client or Close closes the connection
	o.mu.Lock()
	delete(o.clients, c)
	o.mu.Unlock()
}
