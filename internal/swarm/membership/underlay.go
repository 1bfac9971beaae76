package membership

import (
	"context"
	"net/netip"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/gossip"
)

// In a swarm with an underlay, all traffic between hosts goes through WireGuard, except that to
// the cluster port, from which hosts learn each other's keys.

const ownTunnel = "this host's WireGuard tunnel (the swarm's underlay)"

// openTunnel sets up the WireGuard interface of this host if the swarm has an underlay.
func (m *member) openTunnel() (cluster.Tunnel, error) {
	st, _, _ := m.snapshot()
	if !st.Tunnel.IsValid() {
		return cluster.Tunnel{}, nil
	}
	key, err := m.cfg.Underlay(st.Tunnel, st.Listen.Port())
	return cluster.Tunnel{Key: key, Endpoint: netip.AddrPortFrom(st.Data, st.Advertise.Port())}, err
}

// gossipOnce opens the tunnel, if the swarm has an underlay, and then runs gossip until it fails or ctx ends.
func (m *member) gossipOnce(ctx context.Context) error {
	if _, err := m.openTunnel(); err != nil {
		return err
	}
	return m.gossip.Run(ctx)
}

// gossipAddr returns the address of a manager for gossip, or zero if it is not known.
func (m *member) gossipAddr(mgr dispatch.Manager) netip.Addr {
	if st, _, _ := m.snapshot(); st.Tunnel.IsValid() {
		if mgr.NodeID == "" {
			return netip.Addr{} // just after a join; the first session brings the ids of the managers
		}
		return cluster.TunnelAddr(m.id.Peer().ClusterID, mgr.NodeID)
	}
	at, _ := netip.ParseAddrPort(mgr.Addr)
	return at.Addr()
}

// answers reports whether the host of a node is up, even while its daemon restarts. at is the address of the node's
// cluster port. answers probes the port of gossip or, with an underlay, the cluster port, because the daemon itself may
// run the tunnel that gossip goes through.
func (m *member) answers(ctx context.Context, at netip.AddrPort) bool {
	if st, _, _ := m.snapshot(); !st.Tunnel.IsValid() {
		at = netip.AddrPortFrom(at.Addr(), gossip.Port)
	}
	return m.cfg.Answers(ctx, at)
}
