// Package clusterport serves the cluster port, 2377: TLS handshakes, access to calls, and limits.
// Package dispatch implements the calls. This package also has the client side.
package clusterport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/credentials"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/pki"
)

// Limits of connections. A node has a session, a few calls and, on managers, connections for Raft.
// When there are too many, the oldest are closed first, since they may be left over from a network failure.
const (
	HandshakeTimeout       = 10 * time.Second
	maxHandshakes          = 2048             // all nodes reconnect at once after the leader was lost
	maxUnauthenticated     = 256              // without a certificate, or with an expired one
	UnauthenticatedTimeout = 20 * time.Second // time to request a certificate
	maxNodeConns           = 8
	maxRaftConns           = 32
)

// Port is the cluster port: one TLS listener for gRPC and Raft, which use different ALPN
// protocols. Each access level of gRPC has a listener of its own.
type Port struct {
	lis   net.Listener
	cfg   *tls.Config
	guard Guard
	id    *pki.Identity
	log   *slog.Logger

	calls  [accessLevels]*subListener
	raft   *subListener
	closed chan struct{}
	once   sync.Once

	handshakes, unauthenticated, nodes, rafts inbound.ConnLimit

	mu        sync.Mutex
	raftConns map[*admitted]bool // connections of Raft
}

// Guard has the functions that decide about peers.
type Guard struct {
	// Raft returns an error if a manager may not use Raft. The certificate of the manager may have
	// expired.
	Raft func(pki.Peer) error
	// Known reports whether a node has an address. If there are too many connections, known
	// addresses are preferred. It may be nil.
	Known func(netip.Addr) bool
}

// New returns a Port for connections from lis.
func New(lis net.Listener, id *pki.Identity, guard Guard, log *slog.Logger) *Port {
	p := &Port{
		lis: lis, cfg: id.ServerTLS(), guard: guard, id: id, closed: make(chan struct{}), log: log,
		handshakes: inbound.ConnLimit{Max: maxHandshakes}, unauthenticated: inbound.ConnLimit{Max: maxUnauthenticated},
		nodes: inbound.ConnLimit{PerClient: maxNodeConns}, rafts: inbound.ConnLimit{PerClient: maxRaftConns}, raftConns: map[*admitted]bool{},
	}
	for access := range p.calls {
		p.calls[access] = newSubListener(p)
	}
	p.raft = newSubListener(p)
	return p
}

// Raft returns the listener for Raft connections.
func (p *Port) Raft() net.Listener { return p.raft }

// Run accepts connections until ctx ends. Handshakes run in goroutines of their own, so that
// silent peers do not block others.
func (p *Port) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	stop := context.AfterFunc(ctx, func() { p.Close() })
	defer stop()
	defer p.Close()
	for {
		c, err := p.lis.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			p.log.Warn("cannot accept connections on the cluster port", "err", err)
			select {
			case <-time.After(50 * time.Millisecond): // most likely there are too many open files
			case <-p.closed:
			}
			continue
		}
		from := inbound.From(c)
		known := p.guard.Known != nil && p.guard.Known(from)
		release, ok := p.handshakes.Acquire(from.String(), known, func() { c.Close() })
		if !ok {
			c.Close()
			continue
		}
		wg.Go(func() {
			defer release()
			p.admit(ctx, c, known)
		})
	}
}

// admit completes the handshake and passes the connection to its listener. known is the result of Guard.Known.
func (p *Port) admit(ctx context.Context, raw net.Conn, known bool) {
	ctx, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	c, to, err := p.handshake(ctx, raw, known)
	if err != nil {
		p.log.Debug("connection to the cluster port refused", "from", raw.RemoteAddr().String(), "err", err)
		raw.Close()
		return
	}
	select {
	case to.conns <- c:
	case <-ctx.Done():
		c.Close()
	case <-to.closed:
		c.Close()
	case <-p.closed:
		c.Close()
	}
}

// handshake completes the handshake and returns the listener of the connection.
func (p *Port) handshake(ctx context.Context, raw net.Conn, known bool) (*admitted, *subListener, error) {
	c := tls.Server(raw, p.cfg)
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, nil, err
	}
	cs := c.ConnectionState()
	peer, err := p.id.PeerOf(cs)
	if err != nil {
		return nil, nil, err
	}
	host := inbound.From(raw).String()
	a := &admitted{Conn: c, caller: Caller{Peer: peer, Addr: raw.RemoteAddr().String(), host: host}}
	switch {
	case cs.NegotiatedProtocol == pki.ProtoRaft:
		if peer.Zero() || peer.Role != swarm.NodeRoleManager {
			return nil, nil, fmt.Errorf("node %q may not open a Raft connection", peer.NodeID)
		}
		a.reserve(&p.rafts, peer.NodeID, true)
		p.trackRaft(a) // before Guard is asked, so that Recheck sees the connection in any case
		if err := p.guard.Raft(peer); err != nil {
			a.release()
			return nil, nil, err
		}
		return a, p.raft, nil
	case cs.NegotiatedProtocol != pki.ProtoRPC:
		return nil, nil, fmt.Errorf("unknown protocol %q", cs.NegotiatedProtocol)
	case peer.Zero() || peer.Expired:
		if !a.reserve(&p.unauthenticated, host, known) {
			return nil, nil, errors.New("too many connections without a certificate")
		}
		a.expiry = time.AfterFunc(UnauthenticatedTimeout, a.cut)
		return a, p.calls[AnyHost], nil
	case peer.Role == swarm.NodeRoleManager:
		a.reserve(&p.nodes, peer.NodeID, true)
		return a, p.calls[Managers], nil
	}
	a.reserve(&p.nodes, peer.NodeID, true)
	return a, p.calls[Nodes], nil
}

// trackRaft registers a Raft connection for Recheck until it is closed.
func (p *Port) trackRaft(a *admitted) {
	p.mu.Lock()
	p.raftConns[a] = true
	p.mu.Unlock()
	release := a.release
	a.release = func() {
		p.mu.Lock()
		delete(p.raftConns, a)
		p.mu.Unlock()
		release()
	}
}

// Recheck closes the Raft connections of peers that may not use Raft any more.
func (p *Port) Recheck() {
	p.mu.Lock()
	open := slices.Collect(maps.Keys(p.raftConns))
	p.mu.Unlock()
	for _, a := range open {
		if err := p.guard.Raft(a.caller.Peer); err != nil {
			p.log.Info("Raft connection closed", "node", a.caller.NodeID, "err", err)
			a.cut()
		}
	}
}

// admitted is a connection after its handshake.
type admitted struct {
	*tls.Conn
	caller  Caller
	release func()      // frees its slot in a limit; see reserve
	expiry  *time.Timer // closes connections that may only stay for UnauthenticatedTimeout
}

// reserve counts the connection towards a limit. It returns false if the limit is reached and no other connection can
// be evicted, which cannot happen with a limit that is only per client. Known callers take precedence over others.
func (a *admitted) reserve(limit *inbound.ConnLimit, caller string, known bool) (ok bool) {
	a.release, ok = limit.Acquire(caller, known, a.cut)
	return ok
}

// cut closes the connection without a TLS alert, because the peer might not read it.
func (a *admitted) cut() { a.NetConn().Close() }

// Close implements net.Conn.
func (a *admitted) Close() error {
	a.release()
	if a.expiry != nil {
		a.expiry.Stop()
	}
	return a.Conn.Close()
}

// Close closes the port and its listeners.
func (p *Port) Close() error {
	var err error
	p.once.Do(func() {
		close(p.closed)
		err = p.lis.Close()
	})
	return err
}

// subListener is one of the port's listeners. Closing it does not close the port.
type subListener struct {
	port   *Port
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newSubListener(p *Port) *subListener {
	return &subListener{port: p, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (h *subListener) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	case <-h.port.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *subListener) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr implements net.Listener.
func (h *subListener) Addr() net.Addr { return h.port.lis.Addr() }

// Dialer opens TCP connections to other nodes.
type Dialer func(ctx context.Context, addr string) (net.Conn, error)

// userTimeout is how long sent data may stay unacknowledged.
const userTimeout = 3 * time.Second

// DialTCP is the Dialer for real hosts. If the host of a peer is lost, the kernel closes the
// connection after about three seconds.
func DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{
		Timeout: 2 * time.Second,
		KeepAliveConfig: net.KeepAliveConfig{
			Enable: true, Idle: time.Second, Interval: time.Second, Count: 2,
		},
		Control: func(_, _ string, c syscall.RawConn) error {
			var err error
			cerr := c.Control(func(fd uintptr) {
				// Keep-alives only detect lost hosts while no data is sent. The default timeout
				// for unacknowledged data is many minutes.
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
			})
			return errors.Join(cerr, err)
		},
	}
	return d.DialContext(ctx, "tcp", addr)
}

// DialRaft connects to the Raft port of another manager, if allow returns nil for it.
func DialRaft(ctx context.Context, dial Dialer, id *pki.Identity, addr string, allow func(pki.Peer) error) (net.Conn, error) {
	raw, err := dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := tls.Client(raw, id.RaftTLS(allow))
	if err := c.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, fmt.Errorf("manager at %s: %w", addr, err)
	}
	return c, nil
}

// completedTLS returns the result of a handshake that the port has already completed.
type completedTLS struct {
	credentials.TransportCredentials
}

// ServerHandshake implements gRPC's credentials.
func (d completedTLS) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	a, ok := c.(*admitted)
	if !ok {
		return nil, nil, errors.New("the connection is not of the cluster port")
	}
	return c, callerInfo{caller: a.caller, TLSInfo: credentials.TLSInfo{
		State:          a.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}}, nil
}

// Clone implements gRPC's credentials.
func (d completedTLS) Clone() credentials.TransportCredentials {
	return completedTLS{d.TransportCredentials.Clone()}
}
