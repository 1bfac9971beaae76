package dataserver

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// passRoute is the route by which the destination of a move connects to its source. After the answer 101, the connection
// carries one pass.
const passRoute = "POST /passes/{ticket}"

// causeTime is how long a node waits before it reports a lost connection. If the other node has failed, its error
// reaches the leader in that time.
const causeTime = 2 * time.Second

// offer identifies a Send that waits for its destination.
type offer struct{ ticket, nodeID string }

// waitingSend takes the connection of an offer, until ended is closed.
type waitingSend struct {
	conn  chan net.Conn
	ended <-chan struct{}
}

var errNoOffer = errors.New("the leader has ordered no such copy")

// allowPass returns an error unless the leader is having this node send to the caller.
func (s *Server) allowPass(r *http.Request, nodeID string) error {
	if _, found := s.offers.Load(offer{r.PathValue("ticket"), nodeID}); !found {
		return errNoOffer
	}
	return nil
}

// servePass gives the connection of a request to the Send that waits for it. A ticket works once.
func (s *Server) servePass(w http.ResponseWriter, r *http.Request, nodeID string) {
	waiting, found := s.offers.LoadAndDelete(offer{r.PathValue("ticket"), nodeID})
	if !found {
		http.Error(w, errNoOffer.Error(), http.StatusForbidden)
		return
	}
	w.WriteHeader(http.StatusSwitchingProtocols)
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	select {
	case waiting.(waitingSend).conn <- bufferedConn{conn, buffered.Reader}:
	case <-waiting.(waitingSend).ended:
		conn.Close()
	}
}

// awaitPeer writes a ticket to the leader, and returns the connection that a node opens with it.
func (s *Server) awaitPeer(ctx context.Context, nodeID string, leader io.Writer) (net.Conn, error) {
	key, waiting := offer{ident.New(), nodeID}, waitingSend{make(chan net.Conn), ctx.Done()}
	s.offers.Store(key, waiting)
	defer s.offers.Delete(key)
	if _, err := io.WriteString(leader, key.ticket); err != nil {
		return nil, err
	}
	select {
	case conn := <-waiting.conn:
		return conn, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// dialPeer connects to the Send of another node.
func (s *Server) dialPeer(ctx context.Context, peer datacall.Peer) (net.Conn, error) {
	if !validID.MatchString(peer.Ticket) {
		return nil, errors.New("its ticket is invalid")
	}
	conn, err := s.Dial(ctx, peer.NodeID, peer.Addr)
	if err != nil {
		return nil, err
	}
	head, err := post(ctx, conn, "/passes/"+peer.Ticket, http.StatusSwitchingProtocols)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return bufferedConn{conn, head}, nil
}

// post makes a request without a body to another node, and returns a reader for what follows the head of its answer.
func post(ctx context.Context, conn net.Conn, path string, status int) (*bufio.Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	head := bufio.NewReader(io.LimitReader(conn, 4<<10))
	_, _ = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: node\r\n\r\n", path) // after an error, the read fails too
	resp, err := http.ReadResponse(head, nil)
	if err == nil && resp.StatusCode != status {
		err = fmt.Errorf("it answers %q", resp.Status)
	}

	return head, err
}

// bufferedConn is a connection whose next bytes may have been read into a buffer.
type bufferedConn struct {
	net.Conn
	buffer *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) {
	if c.buffer.Buffered() > 0 {
		return c.buffer.Read(p)
	}
	return c.Conn.Read(p)
}

// watchedConn notes whether a read or write has failed.
type watchedConn struct {
	net.Conn
	failed atomic.Bool
}

func (c *watchedConn) Read(p []byte) (int, error)  { return c.note(c.Conn.Read(p)) }
func (c *watchedConn) Write(p []byte) (int, error) { return c.note(c.Conn.Write(p)) }

func (c *watchedConn) note(n int, err error) (int, error) {
	if err != nil {
		c.failed.Store(true)
	}
	return n, err
}

var errPeerLost = errors.New("the connection between the nodes was lost")

// withPeer calls use with a connection, and closes that afterwards or when ctx ends. If use fails because of the
// connection, the error wraps errPeerLost.
func withPeer(ctx context.Context, conn net.Conn, use func(io.ReadWriter) error) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	watched := &watchedConn{Conn: conn}
	err := use(watched)
	if err != nil && watched.failed.Load() && poll.Sleep(ctx, causeTime) == nil {
		return fmt.Errorf("%w: %w", errPeerLost, err)
	}
	return err
}

// stallTimeout is how long the source of a pass waits for one read or write. The destination has no such limit, since the
// source sends nothing while it compares files that have not changed.
const stallTimeout = 2 * time.Minute

var errStalled = fmt.Errorf("the other node has not responded for %v", stallTimeout)

// timedConn closes its connection if a read or write takes longer than stallTimeout.
type timedConn struct{ net.Conn }

func (c timedConn) Read(p []byte) (int, error)  { return c.limit(c.Conn.Read, p) }
func (c timedConn) Write(p []byte) (int, error) { return c.limit(c.Conn.Write, p) }

func (c timedConn) limit(do func([]byte) (int, error), p []byte) (int, error) {
	timer := time.AfterFunc(stallTimeout, func() { c.Close() })
	n, err := do(p)
	if !timer.Stop() {
		err = errStalled
	}
	return n, err
}

// withDestination is withPeer for the source of a pass. It fails if the connection stalls.
func withDestination(ctx context.Context, conn net.Conn, send func(io.ReadWriter) error) error {
	return withPeer(ctx, timedConn{conn}, func(peer io.ReadWriter) error {
		if err := send(peer); err != nil {
			return err
		}
		// The destination closes first, so that no buffered data is dropped.
		if _, err := peer.Read(make([]byte, 1)); errors.Is(err, errStalled) {
			return err
		}
		return nil
	})
}
