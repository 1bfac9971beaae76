package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// hijack takes the connection over from HTTP and records the request in the audit log. The clientInput begins with the
// bytes that have arrived together with the request.
func hijack(w http.ResponseWriter) (net.Conn, *clientInput, error) {
	if t, ok := w.(*trackingWriter); ok {
		t.exchange.begun()
	}
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, nil, fmt.Errorf("connection cannot be taken over: %w", err)
	}
	conn.SetDeadline(time.Time{})
	// Take only the buffered bytes from net/http's reader, and the rest from conn. At EOF that reader would cancel
	// the request's context, although the output continues after the end of the input.
	early, _ := rw.Reader.Peek(rw.Reader.Buffered())
	return conn, &clientInput{r: io.MultiReader(bytes.NewReader(early), conn), conn: conn}, nil
}

// accept answers 101 on a hijacked connection if the client asked for an upgrade, and 200 to older
// clients, which do not. If that fails, it closes the connection.
func accept(conn net.Conn, r *http.Request, contentType string) error {
	answer := "HTTP/1.1 200 OK\r\nContent-Type: " + contentType + "\r\n\r\n"
	if r.Header.Get("Upgrade") != "" {
		answer = "HTTP/1.1 101 UPGRADED\r\nContent-Type: " + contentType +
			"\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
	}
	_, err := io.WriteString(conn, answer)
	if err != nil {
		conn.Close()
	}
	return err
}

// splice copies data between a client and another connection until both directions have ended or the client has
// gone. in and out read what the client and the other end send. After the end of the output, the client has the
// time linger to close its side, or any time if linger is 0. splice returns an error if the output is incomplete.
func splice(ctx context.Context, client net.Conn, in *clientInput, to net.Conn, out io.Reader, linger time.Duration) error {
	in.onHangup(ctx, true, func() { to.Close() })
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		io.Copy(to, in)
		closeWrite(to)
	}()
	received := &errorKeeper{Reader: out}
	if _, err := io.Copy(client, received); err != nil {
		to.Close()
		return received.err // nil if the client has gone
	}
	closeWrite(client)
	if linger > 0 {
		client.SetReadDeadline(time.Now().Add(linger))
	}
	<-sent
	return nil
}

func closeWrite(c net.Conn) {
	if cw, ok := c.(interface{ CloseWrite() error }); ok {
		cw.CloseWrite()
	}
}

// errorKeeper keeps the error of a reader, so that io.Copy's caller can tell it from one of the writer.
type errorKeeper struct {
	io.Reader
	err error
}

func (k *errorKeeper) Read(p []byte) (int, error) {
	n, err := k.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		k.err = err
	}
	return n, err
}

// clientInput reads what the client sends on a hijacked connection, beginning with the bytes
// that arrived together with the request.
type clientInput struct {
	r    io.Reader
	conn net.Conn

	reads atomic.Int64 // number of calls of Read that have returned
	ended atomic.Bool  // the last one has returned an error or EOF
}

func (c *clientInput) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.reads.Add(1)
	c.ended.Store(err != nil)
	return n, err
}

// Close ends reading and leaves the connection open for the last output.
func (c *clientInput) Close() error { return c.conn.SetReadDeadline(time.Now()) }

// lazyConn hijacks the connection when the engine has connected the streams, so that an earlier
// error is an ordinary answer. Reads and writes block until then.
type lazyConn struct {
	w           http.ResponseWriter
	r           *http.Request
	contentType string
	stdin       bool   // the input is used
	hangUp      func() // is called when the client has gone
	ready       chan struct{}
	conn        net.Conn
	in          *clientInput
	err         error
}

// newLazyConn returns a connection, and a context that ends with the request or when the client has gone. stdin
// says whether the client's input is used.
func newLazyConn(w http.ResponseWriter, r *http.Request, contentType string, stdin bool) (*lazyConn, context.Context) {
	ctx, cancel := context.WithCancel(r.Context())
	return &lazyConn{w: w, r: r, contentType: contentType, stdin: stdin, hangUp: cancel, ready: make(chan struct{})}, ctx
}

// open hijacks the connection. attach and exec call it when the streams are connected.
func (l *lazyConn) open() {
	defer close(l.ready)
	conn, in, err := hijack(l.w)
	if err == nil {
		err = accept(conn, l.r, l.contentType)
	}
	if err != nil {
		l.err = err
		return
	}
	l.conn, l.in = conn, in
	in.onHangup(l.r.Context(), l.stdin, l.hangUp)
}

// opened reports whether open was called.
func (l *lazyConn) opened() bool {
	select {
	case <-l.ready:
		return true
	default:
		return false
	}
}

func (l *lazyConn) Read(p []byte) (int, error) {
	<-l.ready
	if l.err != nil {
		return 0, l.err
	}
	return l.in.Read(p)
}

func (l *lazyConn) Write(p []byte) (int, error) {
	<-l.ready
	if l.err != nil {
		return 0, l.err
	}
	return l.conn.Write(p)
}

// Close ends the input side.
func (l *lazyConn) Close() error {
	if !l.opened() || l.in == nil {
		return nil
	}
	return l.in.Close()
}

// lingerTime is how long the client has to read the last output and close the connection.
const lingerTime = 10 * time.Second

// finish closes the connection after the last byte. If it was not hijacked, finish returns err, or the error of the
// attempt to hijack it. It first reads and discards input until the client closes its side: closing a
// connection with unread input resets it, and the client could lose the last output.
func (l *lazyConn) finish(err error) error {
	if !l.opened() {
		return err
	}
	if l.err != nil {
		return l.err
	}
	if cw, ok := l.conn.(interface{ CloseWrite() error }); ok {
		cw.CloseWrite()
		l.conn.SetReadDeadline(time.Now().Add(lingerTime))
		io.Copy(io.Discard, l.conn)
	}
	return l.conn.Close()
}

// streamsOf returns the ends of a connection that a container is connected to.
func streamsOf(conn *lazyConn, tty, stdout, stderr bool) engine.Streams {
	var st engine.Streams
	if conn.stdin {
		st.Stdin = conn
	}
	switch {
	case tty:
		if stdout || stderr {
			st.Stdout = conn
		}
	default:
		if stdout {
			st.Stdout = framed{conn, frameStdout}
		}
		if stderr {
			st.Stderr = framed{conn, frameStderr}
		}
	}
	return st
}

// hijackable implements http.Hijacker, which the websocket package needs, for a wrapped writer.
type hijackable struct {
	http.ResponseWriter
	conn net.Conn // set by Hijack
}

func (h *hijackable) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(h.ResponseWriter).Hijack()
	if err == nil {
		h.conn, err = conn, conn.SetDeadline(time.Time{})
	}
	return conn, rw, err
}

// preface begins each connection of an HTTP/2 client: RFC 9113, section 3.4. net/http parses it
// as a request.
const preface = "PRI * HTTP/2.0\r\n\r\n"

// isPreface reports whether a client speaks HTTP/2 without asking for an upgrade, as buildctl
// does.
func isPreface(r *http.Request) bool { return r.ProtoMajor == 2 && r.Method == "PRI" }

// upgradeHTTP2 hijacks the connection for HTTP/2, which /session and /grpc speak.
func upgradeHTTP2(w http.ResponseWriter, r *http.Request) (net.Conn, error) {
	priorKnowledge := r.ProtoMajor == 2 // net/http has consumed the preface; see isPreface
	if proto := r.Header.Get("Upgrade"); proto != "h2c" && !priorKnowledge {
		return nil, errs.Invalidf("this address is for an upgrade to h2c, not to %q", proto)
	}
	exchangeOf(r).begun() // records the request in the audit log
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(time.Time{})
	early, _ := rw.Reader.Peek(rw.Reader.Buffered())
	if priorKnowledge {
		return &upgraded{conn, io.MultiReader(strings.NewReader(preface), bytes.NewReader(early), conn)}, nil
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	var in io.Reader = io.MultiReader(bytes.NewReader(early), conn)
	if slices.Contains(r.TransferEncoding, "chunked") {
		in = &lastChunkSkipper{Reader: bufio.NewReader(in)}
	}
	return &upgraded{conn, in}, nil
}

// lastChunkSkipper skips the end of an empty chunked body, which Node.js sends with or just after an
// upgrade. HTTP/2 never begins with these bytes.
type lastChunkSkipper struct {
	*bufio.Reader
	checked bool // the first byte has been looked at
}

func (a *lastChunkSkipper) Read(p []byte) (int, error) {
	if !a.checked {
		a.checked = true
		const end = "0\r\n\r\n"
		if first, _ := a.Peek(1); string(first) == end[:1] {
			if _, err := a.Discard(len(end)); err != nil {
				return 0, err
			}
		}
	}
	return a.Reader.Read(p)
}

// upgraded is a connection that first returns the bytes that arrived with the request.
type upgraded struct {
	net.Conn
	r io.Reader
}

func (u *upgraded) Read(p []byte) (int, error) { return u.r.Read(p) }
