package share

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster"
)

// The only request is GET /IMAGE/BLOB/OFFSET, with two digests and a number.

const (
	maxConns       = 256
	maxConnsOfNode = 32
	maxHeader      = 4 << 10
	// stallTime is how long either side waits for the other to send or take further bytes.
	stallTime = 30 * time.Second
)

// Accept takes over a connection from another node.
func (s *Service) Accept(conn net.Conn, nodeID string) {
	release, ok := s.conns.Acquire(nodeID, true, func() { go conn.Close() }) // closing TLS may block
	if !ok {
		conn.Close()
		return
	}
	s.listener.add(&peerConn{Conn: conn, nodeID: nodeID, release: release})
}

type nodeKey struct{}

// Run serves other nodes until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{image}/{blob}/{offset}", s.serveBlob)
	server := &http.Server{
		Handler: mux, ReadHeaderTimeout: stallTime, IdleTimeout: stallTime, MaxHeaderBytes: maxHeader,
		ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, nodeKey{}, c.(*peerConn).nodeID)
		},
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(s.listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func (s *Service) serveBlob(w http.ResponseWriter, r *http.Request) {
	node := r.Context().Value(nodeKey{}).(string)
	id, blob := digest.Digest(r.PathValue("image")), digest.Digest(r.PathValue("blob"))
	offset, err := strconv.ParseUint(r.PathValue("offset"), 10, 60)
	if err = errors.Join(err, id.Validate(), blob.Validate()); err != nil {
		refuse(w, http.StatusBadRequest, err)
		return
	}
	// The leader decides whether the node may read this image.
	if _, err := s.ask(r.Context(), cluster.ImageQuery{Op: cluster.ImageAccess, Node: node, Ref: id.String()}); err != nil {
		refuse(w, http.StatusForbidden, err)
		return
	}
	out := &flusher{w: w, control: http.NewResponseController(w)}
	err = s.exchange.CopyBlob(r.Context(), out, id, blob, int64(offset))
	s.Log.Debug("blob sent", "node", node, "blob", blob, "bytes", out.written, "err", err)
	switch {
	case err == nil:
	case out.written > 0:
		panic(http.ErrAbortHandler) // the other node sees a lost connection
	case errdefs.IsNotFound(err):
		refuse(w, http.StatusNotFound, err)
	default:
		refuse(w, http.StatusInternalServerError, err)
	}
}

func refuse(w http.ResponseWriter, code int, err error) {
	w.WriteHeader(code)
	_, _ = io.WriteString(w, err.Error())
}

// flusher sends each write at once, within stallTime.
type flusher struct {
	w       io.Writer
	control *http.ResponseController
	written int64
}

func (f *flusher) Write(p []byte) (int, error) {
	_ = f.control.SetWriteDeadline(time.Now().Add(stallTime))
	n, err := f.w.Write(p)
	f.written += int64(n)
	return n, errors.Join(err, f.control.Flush())
}

// peerConn is the connection of another node.
type peerConn struct {
	net.Conn
	nodeID  string
	release func()
}

func (c *peerConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// listener hands connections to the server.
type listener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newListener() *listener {
	return &listener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *listener) add(c net.Conn) {
	select {
	case l.conns <- c:
	case <-l.closed:
		c.Close()
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (*listener) Addr() net.Addr { return &net.TCPAddr{} }
