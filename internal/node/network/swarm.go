package network

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Apply updates the host to the swarm's networks: items of the kinds host, network, peer, endpoint
// and service, and the seals in Config.Boundary. If complete is set, items are all of them, otherwise those that
// changed. When it returns, packets take the new paths. It is idempotent.
func (m *Manager) Apply(ctx context.Context, complete bool, items []nodeapi.Item) error {
	if complete || slices.ContainsFunc(items, func(it nodeapi.Item) bool { return it.Kind == nodeapi.ItemSeal || it.Kind == nodeapi.ItemBorder }) {
		m.kernel.borders.update(ctx)
	}
	if err := errors.Join(m.learnSelf(items), m.underlay.Apply(complete, items)); err != nil {
		return err
	}
	m.networks.setNodeLocal(complete, items)
	m.networks.removeNodeLocal(ctx)
	err := m.overlay.Apply(ctx, complete, items)
	m.networks.noteApplied(complete, items)
	m.acceptInput(ctx, complete, items)
	if complete || slices.ContainsFunc(items, func(it nodeapi.Item) bool { return it.Kind == nodeapi.ItemNetwork }) {
		m.overlay.ReportOverlaps()
	}
	if len(m.overlay.Networks()) == 0 {
		return err
	}
	return errors.Join(err, m.networks.ensureGateway(ctx))
}

// acceptInput opens those ports in other firewalls whose packets go to a socket of the host instead of being
// forwarded: the ports of the gateway, those at which connections wait for a task, and the WireGuard interface of
// encrypted networks, whose packets come from other addresses than those that operators allow.
func (m *Manager) acceptInput(ctx context.Context, complete bool, items []nodeapi.Item) {
	ports := m.overlay.WakingPorts()
	m.mu.Lock()
	if complete {
		m.gateway = nil
	}
	for _, it := range items {
		if it.Kind == nodeapi.ItemGateway {
			m.gateway = it.Gateway
		}
	}
	m.mu.Unlock()
	for _, p := range m.GatewayPorts() {
		ports = append(ports, cluster.PortName(p))
	}
	if name := m.overlay.TunnelInterface(); name != "" {
		ports = append(ports, name)
	}
	slices.Sort(ports)
	m.firewall.AcceptInput(ctx, slices.Compact(ports))
}

// GatewayPorts returns the ports of the swarm's gateway, if this node should have one.
func (m *Manager) GatewayPorts() []swarm.PortConfig {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.gateway == nil {
		return nil
	}
	return m.gateway.Ports
}

// dataAddr returns this node's address for overlay traffic: the configured one or else the one that
// learnSelf found.
func (m *Manager) dataAddr() netip.Addr {
	if a := m.cfg.DataAddr(); a.IsValid() {
		return a
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.self
}

// learnSelf finds this node's address for overlay traffic if it is not configured: the address in items
// that belongs to this host, or the source address of packets to another node.
func (m *Manager) learnSelf(items []nodeapi.Item) error {
	if m.dataAddr().IsValid() {
		return nil
	}
	own, err := m.links.Addresses()
	if err != nil {
		return err
	}
	var self, peer netip.Addr
	for _, it := range items {
		switch {
		case it.Endpoint != nil && own[it.Endpoint.DataAddr]:
			self = it.Endpoint.DataAddr
		case it.Peer != nil && own[it.Peer.DataAddr]:
			self = it.Peer.DataAddr
		case it.Peer != nil && it.Peer.DataAddr.IsValid():
			peer = it.Peer.DataAddr
		}
	}
	if !self.IsValid() && peer.IsValid() {
		if self, err = m.links.Towards(peer); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.self = self
	return nil
}

// LeaveSwarm removes every network of the swarm from the host.
func (m *Manager) LeaveSwarm(ctx context.Context) error {
	m.disconnectSwarm(ctx)
	m.mu.Lock()
	m.self = netip.Addr{}
	m.mu.Unlock()
	m.networks.setNodeLocal(true, nil)
	m.networks.removeNodeLocal(ctx)
	err := m.overlay.LeaveSwarm(ctx)
	m.acceptInput(ctx, true, nil)
	m.networks.noteApplied(true, nil) // a container that attaches after the node has joined again must wait
	return errors.Join(err, m.underlay.Remove(), m.networks.removeGateway(ctx))
}

// disconnectTimeout limits how long LeaveSwarm waits for containers that other calls are using.
const disconnectTimeout = 15 * time.Second

// disconnectSwarm disconnects running containers from the swarm's networks. Otherwise the engine's records would still
// name those networks, and the containers could not be started again.
func (m *Manager) disconnectSwarm(ctx context.Context) {
	if m.cfg.Disconnect == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, disconnectTimeout)
	defer cancel()
	var all errgroup.Group
	for _, s := range m.store.all() {
		all.Go(func() error {
			for i := range s.Endpoints {
				ep := &s.Endpoints[i]
				if r := m.store.network(ep.NetworkID); ep.Kind != hostnet.DriverOverlay && (r == nil || !r.Swarm) {
					continue // neither an overlay network nor a node-local network of the swarm
				}
				if err := m.cfg.Disconnect(ctx, s.ContainerID, ep.NetworkID); err != nil {
					m.log.Warn("container not disconnected from a network of the swarm", "container", s.ContainerID, "network", ep.NetworkID, "err", err)
				}
			}
			return nil
		})
	}
	_ = all.Wait() // errors are logged
}

// OpenUnderlay opens this host's end of the swarm's underlay; see underlay.Open.
func (m *Manager) OpenUnderlay(at netip.Addr, port uint16) (key string, err error) {
	return m.underlay.Open(at, port)
}

// Underlay describes what implements the swarm's underlay on this host, or returns "" if there is none.
func (m *Manager) Underlay() string {
	switch kernel, open := m.underlay.InKernel(); {
	case !open:
		return ""
	case kernel:
		return cluster.UnderlayWireGuard + ", in the kernel"
	}
	return cluster.UnderlayWireGuard + ", in the daemon"
}

// Probe tests the swarm's networks together with other nodes; see overlay.Probe.
func (m *Manager) Probe(ctx context.Context, req skepapi.Probe) (skepapi.Probed, error) {
	return m.overlay.Probe(ctx, req)
}

// Connected records whether this node has a session with a manager. It does not block.
func (m *Manager) Connected(yes bool) { m.overlay.Connected(yes) }

// DataPath returns PortOffset, ESP and WireGuard of this host; see cluster.Node.
func (m *Manager) DataPath() (portOffset uint16, esp, wireGuard []byte) {
	return m.overlay.PortOffset(), m.overlay.ESP(), m.overlay.WireGuardKey()
}

// HostSubnets returns the addresses, routes and name servers of this host; see cluster.Node.
func (m *Manager) HostSubnets() ([]netip.Prefix, error) { return m.overlay.HostSubnets() }

// PublicAddrs returns the public addresses that this host had a few seconds ago; see cluster.Node.
func (m *Manager) PublicAddrs() []netip.Addr {
	return cluster.PublicAddrs(m.kernel.borders.publicAddrs())
}

// EgressHook reports whether the kernel's nftables has an egress hook. Without it, published ports of
// services need eBPF (package egress).
func (m *Manager) EgressHook() bool { return m.overlay.EgressHook() }
