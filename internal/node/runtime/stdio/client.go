package stdio

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"syscall"
	"time"
)

// Conn is a client's end of a container's output.
type Conn struct {
	c net.Conn
	r *bufio.Reader
}

// Attach connects to a container's output socket. Everything that the container writes after Attach has
// returned can be read.
func Attach(ctx context.Context, socket string) (*Conn, error) { return dial(ctx, socket, wantOutput) }

// Watch connects to a container's output socket to be notified of writes; see Wake.
func Watch(ctx context.Context, socket string) (*Conn, error) { return dial(ctx, socket, wantNotify) }

func dial(ctx context.Context, socket string, want byte) (*Conn, error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	// A suspended shim accepts the connection but never answers. A shim that is blocked by another client
	// answers after writeTimeout.
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	_ = c.SetDeadline(time.Now().Add(2 * writeTimeout))
	var answer [1]byte
	if _, err := c.Write([]byte{want}); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if _, err := io.ReadFull(c, answer[:]); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if err := c.SetDeadline(time.Time{}); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return &Conn{c: c, r: bufio.NewReader(c)}, nil
}

// Read returns the output as it arrives, in frames that Split demultiplexes.
func (c *Conn) Read(p []byte) (int, error) { return c.r.Read(p) }

// Split demultiplexes the frames in r until EOF, which is not an error. If a writer is nil, its stream is
// discarded.
func Split(r io.Reader, stdout, stderr io.Writer) error {
	in := bufio.NewReader(r)
	var head [5]byte // the stream, and the length in four bytes
	for {
		if _, err := io.ReadFull(in, head[:]); err != nil {
			return ignoreEOF(err)
		}
		n := binary.BigEndian.Uint32(head[1:])
		if n > 1<<20 { // far more than a shim sends in one frame
			return fmt.Errorf("attach: a frame of %d bytes", n)
		}
		w := stdout
		if Stream(head[0]) == Stderr {
			w = stderr
		}
		if w == nil {
			w = io.Discard
		}
		if _, err := io.CopyN(w, in, int64(n)); err != nil {
			return ignoreEOF(err)
		}
	}
}

// IsClosed reports whether an error of Attach or Watch means that the output has ended and its socket is closed.
func IsClosed(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, io.EOF)
}

// Wake waits for the next notification. It returns io.EOF when the output has ended.
func (c *Conn) Wake() error {
	if _, err := c.r.ReadByte(); err != nil {
		return io.EOF
	}
	_, _ = c.r.Discard(c.r.Buffered())
	return nil
}

// Close closes the connection.
func (c *Conn) Close() error { return c.c.Close() }

// ignoreEOF returns nil for the errors of a stream that has ended or was closed.
func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
