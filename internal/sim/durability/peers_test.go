package durability

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/skep-dev/skep/internal/node/volume/dataserver"
)

// unfrozen is the engine of a host, whose tasks write only while all else waits.
type unfrozen struct{ dataserver.Engine }

func (unfrozen) Freeze(ctx context.Context, _ []string, _ time.Duration, do func(context.Context) error) (time.Duration, error) {
	return 0, do(ctx)
}

func (h *host) diskUse() (used, free int64) {
	if h.full.Load() {
		return 85e9, 15e9
	}

	return 0, 100e9
}

var errUnreachable = errors.New("the other host cannot be reached")

// dialPeer connects to the routes of another host.
func (h *host) dialPeer(_ context.Context, nodeID, _ string) (net.Conn, error) {
	h.mu.Lock()
	own := h.nodeID
	h.mu.Unlock()

	for _, other := range h.site.allHosts() {
		other.mu.Lock()
		found, peers, daemon := other.nodeID == nodeID && other.on, other.peers, other.daemon
		other.mu.Unlock()
		if !found || h.isolated.Load() || other.isolated.Load() {
			continue
		}

		near, far := net.Pipe()
		context.AfterFunc(daemon, func() { far.Close() })
		peers.Accept(slowConn{far, h, other}, own)

		return near, nil
	}

	return nil, errUnreachable
}

// slowConn takes a while for each write, so that faults come in the middle of a pass.
type slowConn struct {
	net.Conn
	a, b *host
}

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(700 * time.Millisecond)
	if c.a.isolated.Load() || c.b.isolated.Load() {
		c.Close()
		return 0, errUnreachable
	}

	return c.Conn.Write(p)
}
