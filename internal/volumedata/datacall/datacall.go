// Package datacall is the protocol by which managers have nodes move, back up and restore volumes. A call has a
// connection of its own, and the node gives up the work when that ends, so that a former leader leaves nothing running.
//
// Both ends send frames: a kind, a length of four bytes and the content. The manager sends a request, any data and an
// end. The node sends any data and a reply.
package datacall

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Kind is the kind of the connections.
const Kind = "data"

// Kinds of frames.
const (
	frameJSON = 'j'
	frameData = 'd'
	frameEnd  = 'e'
)

const (
	headSize = 5
	maxData  = 127 << 10 // with its head, a frame fits into four messages of the connection
	maxJSON  = 2 << 20
	maxText  = 1000

	requestTimeout = 30 * time.Second
)

var errLeft = errors.New("the node has left the swarm")

// Connect connects to the handler of a kind on a node.
type Connect func(ctx context.Context, nodeID, kind string) (net.Conn, error)

// Call runs a request on a node. in and out may be nil. An error of the node begins with its name, and comes with the reply.
func (connect Connect) Call(ctx context.Context, n *cluster.Node, req Request, in io.Reader, out io.Writer) (reply Reply, err error) {
	if n == nil {
		return reply, errLeft
	}
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		} else if err != nil {
			err = fmt.Errorf("node %s: %s", n.Hostname(), Clip(strings.ReplaceAll(err.Error(), "node "+n.ID, "it")))
		}
	}()
	if err := ctx.Err(); err != nil { // the request could be sent before the connection is closed
		return reply, err
	}
	conn, err := connect(ctx, n.ID, Kind)
	if err != nil {
		return reply, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	w := &writer{to: conn}
	if err := w.json(req); err != nil {
		return reply, err
	}
	if in != nil {
		go func() { // ends with in or conn; after an error the node sees no end
			if _, err := w.ReadFrom(in); err != nil || w.frame(frameEnd, nil) != nil {
				_ = conn.(interface{ CloseWrite() error }).CloseWrite()
			}
		}()
	}
	r := newReader(conn)
	if err := r.copyData(out); err != nil {
		return reply, err
	}
	if err := r.json(&reply); err != nil {
		return reply, err
	}
	if reply.Err != "" {
		return reply, errors.New(reply.Err)
	}
	return reply, nil
}

// Clip returns a text of a node or a program as one line of limited length.
func Clip(text string) string {
	if text = sanitize.WithoutRPC(text); len(text) > maxText {
		text = text[:maxText] + "…"
	}
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, ""), func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }), " ")
}

// Handler does the work of a call. Its error becomes Reply.Err.
type Handler func(ctx context.Context, req Request, in io.Reader, out io.Writer) (Reply, error)

// Serve answers the call on a connection, and closes it.
func Serve(ctx context.Context, conn net.Conn, handle Handler) {
	defer conn.Close()
	r, w := newReader(conn), &writer{to: conn}
	var req Request
	_ = conn.SetReadDeadline(time.Now().Add(requestTimeout))
	if r.next() != nil || r.json(&req) != nil {
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, feed := io.Pipe()
	go func() { // ends with conn
		defer cancel()
		feed.CloseWithError(r.copyData(feed))
		_, _ = io.Copy(io.Discard, r.from) // blocks until the connection ends, which then cancels the work
	}()
	reply, err := handle(ctx, req, in, w)
	in.Close()
	if err != nil {
		reply.Err = Clip(err.Error())
	}
	if obstructed, is := errors.AsType[Obstructed](err); is {
		reply.Obstacle = obstructed.Obstacle
	}
	_ = w.json(reply) // the manager notices a lost connection itself
}

// writer writes frames.
type writer struct {
	to  io.Writer
	mu  sync.Mutex // guards buf, and orders the frames
	buf []byte
}

func (w *writer) frame(kind byte, content []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.buf = append(binary.BigEndian.AppendUint32(append(w.buf[:0], kind), uint32(len(content))), content...)
	_, err := w.to.Write(w.buf)
	return err
}

func (w *writer) json(v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return w.frame(frameJSON, raw)
}

// Write writes data frames.
func (w *writer) Write(p []byte) (n int, err error) {
	for n < len(p) {
		size := min(len(p)-n, maxData)
		if err := w.frame(frameData, p[n:n+size]); err != nil {
			return n, err
		}
		n += size
	}
	return n, nil
}

// ReadFrom is io.Copy with a buffer as large as a frame.
func (w *writer) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, make([]byte, maxData))
}

// reader reads frames.
type reader struct {
	from    *bufio.Reader
	kind    byte
	content []byte
}

func newReader(from io.Reader) *reader { return &reader{from: bufio.NewReaderSize(from, 16)} }

func (r *reader) next() error {
	var head [headSize]byte
	_, err := io.ReadFull(r.from, head[:])
	if err == nil {
		size := int(binary.BigEndian.Uint32(head[1:]))
		if size > maxJSON {
			return fmt.Errorf("a frame of %d bytes is too long", size)
		}
		if size > cap(r.content) {
			r.content = make([]byte, size)
		}
		r.kind, r.content = head[0], r.content[:size]
		_, err = io.ReadFull(r.from, r.content)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the connection was lost")
	}
	return err
}

// copyData copies data frames until one of another kind has been read. If to is nil, data is an error.
func (r *reader) copyData(to io.Writer) error {
	for {
		if err := r.next(); err != nil || r.kind != frameData {
			return err
		}
		if to == nil {
			return errors.New("data has arrived that was not asked for")
		}
		if _, err := to.Write(r.content); err != nil {
			return err
		}
	}
}

// json decodes the frame that was read last.
func (r *reader) json(v any) error {
	if r.kind != frameJSON {
		return fmt.Errorf("unexpected frame %q", r.kind)
	}
	return json.Unmarshal(r.content, v)
}
