package membership

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/gossip"
)

// Any two nodes can connect to each other with TLS, at the port of gossip, which is open between them anyway. If that
// fails, the same TLS runs through the leader.

// acceptPeer completes the handshake of another node's connection and passes it on.
func (m *member) acceptPeer(raw net.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), clusterport.HandshakeTimeout)
	defer cancel()
	conn := tls.Server(raw, m.id.PeerTLS(""))
	if m.cfg.AcceptPeer == nil || conn.HandshakeContext(ctx) != nil {
		raw.Close()
		return
	}
	peer, _ := m.id.PeerOf(conn.ConnectionState()) // the handshake has checked it
	m.cfg.AcceptPeer(conn, peer.NodeID)
}

// DialPeer connects to Config.AcceptPeer of another node: directly at addr, or else through the leader.
func (n *Node) DialPeer(ctx context.Context, nodeID, addr string) (net.Conn, error) {
	m := n.cur.Load()
	if m == nil {
		return nil, errNoSwarm
	}
	conn, direct := m.dialPeer(ctx, nodeID, n.cfg.Dial, net.JoinHostPort(addr, strconv.Itoa(gossip.Port)))
	if direct == nil || ctx.Err() != nil {
		return conn, direct
	}
	conn, err := m.dialPeer(ctx, nodeID, m.client.Relay, nodeID)
	if err != nil {
		return nil, fmt.Errorf("%w; through the leader: %v", direct, err)
	}
	n.cfg.Log.Info("connected to a node through the leader", "node", nodeID, "err", direct)
	return conn, nil
}

// managerTry is the time that DialManager gives each manager.
const managerTry = 4 * time.Second

// DialManager connects n to Config.AcceptPeer of the first manager for which begin succeeds. It tries the leader first,
// and managers that gossip finds dead last. begin is called with each new connection, and must close it if it returns an error.
func DialManager(ctx context.Context, n *Node, begin func(context.Context, net.Conn) error) (net.Conn, error) {
	m := n.cur.Load()
	if m == nil {
		return nil, errNoSwarm
	}
	st, session, _ := m.snapshot()
	lastErr := errs.Unavailablef("no manager is known")
	for _, mgr := range byPreference(st.Managers, session.Leader, m.gossip.Dead()) {
		try, cancel := context.WithTimeout(ctx, managerTry)
		conn, err := n.DialPeer(try, mgr.NodeID, m.gossipAddr(mgr).String())
		if err == nil {
			err = begin(try, conn)
		}
		cancel()
		if err == nil {
			return conn, nil
		}
		lastErr = fmt.Errorf("manager %s: %w", mgr.NodeID, err)
	}
	return nil, lastErr
}

// byPreference returns the managers in the order in which DialManager tries them.
func byPreference(managers []dispatch.Manager, leader string, dead []string) []dispatch.Manager {
	rank := func(mgr dispatch.Manager) int {
		switch {
		case slices.Contains(dead, mgr.NodeID):
			return 2
		case mgr.NodeID != leader:
			return 1
		}
		return 0
	}
	return slices.SortedStableFunc(slices.Values(managers), func(a, b dispatch.Manager) int { return rank(a) - rank(b) })
}

// dialPeer dials target, and checks in the handshake that it is the node nodeID.
func (m *member) dialPeer(ctx context.Context, nodeID string, dial clusterport.Dialer, target string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, clusterport.HandshakeTimeout)
	defer cancel()
	raw, err := dial(ctx, target)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, m.id.PeerTLS(nodeID))
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

// AskAboutImages sends a question about images to the leader. Outside of a swarm the answer is zero.
func (n *Node) AskAboutImages(ctx context.Context, q nodeapi.ImageQuery) (nodeapi.ImageAnswer, error) {
	if m := n.cur.Load(); m != nil {
		return m.client.AskAboutImages(ctx, q)
	}
	if n.locked.Load() != nil || n.resuming() {
		return nodeapi.ImageAnswer{}, ErrStarting
	}
	return nodeapi.ImageAnswer{}, nil
}

// askForImages implements images.Tracker.Ask.
func (mgr *manager) askForImages(ctx context.Context, nodeID string, req nodeapi.ImageRequest) ([]byte, error) {
	frames, err := mgr.server.Open(ctx, nodeID, nodeapi.KindImages, req)
	if err != nil {
		return nil, err
	}
	defer frames.Close()
	return frames.Next()
}
