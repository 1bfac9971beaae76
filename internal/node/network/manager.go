package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/network/border"
	"github.com/skep-dev/skep/internal/node/network/claims"
	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/dns"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/jsondir"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/overlay"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/node/network/underlay"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Manager manages the networks of one host, which is one network namespace. It has the calls of
// engine, API and agent; the types of its fields do the work.
type Manager struct {
	cfg      Config
	log      *slog.Logger
	host     netns.NsHandle // the network namespace of the daemon
	id       *identity
	links    *link.Host
	firewall *firewall.Rules
	overlay  *overlay.Overlay
	underlay *underlay.Underlay
	claims   *claims.Store
	store    *store
	networks *hostNetworks
	kernel   *kernel
	locks    keylock.Keyed // of sandboxes, by container

	mu      sync.Mutex
	self    netip.Addr             // this node's address for overlay traffic; see learnSelf
	gateway *nodeapi.WantedGateway // nil unless this node runs a gateway
}

// New creates the stored networks in the network namespace of the calling thread. Stored sandboxes stay
// as they are until Adopt.
func New(cfg Config) (*Manager, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	host, err := namespace.Here()
	if err != nil {
		return nil, err
	}
	unlock, err := lockStart(host)
	if err != nil {
		return nil, errors.Join(err, host.Close())
	}
	defer unlock()
	id, err := identify(host, cfg)
	if err != nil {
		return nil, errors.Join(err, host.Close())
	}
	m := &Manager{cfg: cfg, log: cfg.Log, host: host, id: id, links: id.links}
	if err = m.connect(); err == nil {
		err = m.restore()
	}
	if err != nil {
		id.close()
		return nil, errors.Join(err, host.Close())
	}
	return m, nil
}

// connect creates the parts of the Manager and wires them together.
func (m *Manager) connect() (err error) {
	cfg, log := &m.cfg, m.log
	dir := func(path ...string) jsondir.Dir {
		return jsondir.Dir{Path: filepath.Join(path...), Health: cfg.Health, Log: log}
	}
	m.store = newStore(dir(cfg.Dir, "networks"), dir(cfg.ExecDir, "sandboxes"))
	m.claims = claims.New(claims.Config{Dir: dir(cfg.Dir, "places"), Swarm: cfg.Swarm, Plugins: cfg.Plugins, Log: log})
	m.firewall = firewall.New(m.id.firewallConfig(m.host, *cfg))
	m.underlay = underlay.New(underlay.Config{NS: m.host, Links: m.links, Suffix: m.id.suffix, Log: log})
	published := &ports{cfg: cfg, log: log, store: m.store, firewall: m.firewall, sockets: hostport.New(m.host, cfg.NoRules, m.firewall.Target),
		flows: keylock.NewBatcher(endMatching(conntrack.On(m.host))), ipv6: hostport.HasIPv6(m.host), next: firstEphemeral}
	m.overlay, err = overlay.New(overlay.Config{Log: log, Health: cfg.Health, Dir: filepath.Join(cfg.ExecDir, "overlay"), DataAddr: m.dataAddr, NodeID: cfg.NodeID,
		LocalBridges: localBridges(cfg.Bridge), Suffix: m.id.suffix, NoRules: cfg.NoRules, NoEgressHook: cfg.NoEgressHook, Ports: published.sockets,
		InUse: cfg.InUse, Links: m.links, NameServers: cfg.nameServers})
	if err != nil {
		return err
	}
	m.store.overlay = m.overlay
	m.networks = &hostNetworks{cfg: cfg, log: log, owner: m.id.owner, links: m.links, firewall: m.firewall, store: m.store, claims: m.claims,
		changing: keylock.NewMutex(), nodeLocal: map[string]*nodeapi.WantedNetwork{}, applied: make(chan struct{})}
	sealed := &borders{cfg: cfg, store: m.store, links: m.links, writing: keylock.NewMutex(), written: map[string]*border.Rules{}}
	lookups := names{cfg, m.store, m.overlay, sealed}
	m.kernel = &kernel{store: m.store, claims: m.claims, spaces: namespace.NewPool(filepath.Join(cfg.ExecDir, "netns"), cfg.Prepared, cfg.Users),
		links: m.links, firewall: m.firewall, overlay: m.overlay, ports: published, resolver: dns.New(lookups, m.host, log),
		files: &files{cfg: cfg, log: log, store: m.store}, legacy: &legacyLinks{store: m.store, firewall: m.firewall}, borders: sealed}
	sealed.names = &doorNames{file: filepath.Join(cfg.ExecDir, "doors.json"), log: log, seen: map[string]map[netip.Addr]time.Time{},
		lookup: func(ctx context.Context, name string) ([]netip.Addr, bool) {
			return m.kernel.resolver.Lookup(ctx, lookups.hostUpstreams(dns.ReadResolvConf(cfg.ResolvConf)), name)
		}}
	sealed.names.load()
	m.kernel.resolver.Store = cfg.ResolverSockets
	return nil
}

// restore reads the stored records and creates what they describe, except for sandboxes.
func (m *Manager) restore() error {
	if err := os.MkdirAll(filepath.Join(m.cfg.ExecDir, "netns"), 0o711); err != nil {
		return err
	}
	if err := m.store.load(); err != nil {
		return err
	}
	if err := m.claims.Load(m.store.claims()); err != nil {
		return err
	}
	if _, err := m.links.Forward(false); err != nil { // enables IPv4 forwarding
		return err
	}
	if _, err := m.links.KeepBridged(); err != nil { // sets bridge-nf-call-iptables and its siblings to 0
		return err
	}
	if err := m.networks.fitMTU(); err != nil {
		return err
	}
	if err := m.networks.addPredefined(); err != nil {
		return err
	}
	for _, r := range m.store.networks {
		if _, err := m.networks.ensureInterface(r); err != nil && r.HasParent() {
			m.log.Warn("parent interface of a network missing", "network", r.Name, "err", err) // it may appear later
		} else if err != nil {
			return fmt.Errorf("network %s: %w", r.Name, err)
		}
		if r.Driver == hostnet.DriverBridge {
			m.firewall.LoadBridge(r.Rules())
		}
	}
	// The firewall learns of the running containers before it replaces its rules, so that their
	// published ports are not interrupted.
	for _, s := range m.store.all() {
		m.kernel.loadIntoFirewall(s)
	}
	defer m.firewall.AcceptInOtherFirewalls(context.Background()) // its calls have their own timeouts
	return errors.Join(m.firewall.Restore(), m.sweep())
}

// sweep deletes interfaces and namespaces that belong to no stored sandbox: a crash left them.
func (m *Manager) sweep() error {
	interfaces, spaces := map[string]bool{}, map[string]bool{}
	for _, s := range m.store.all() {
		spaces[s.NetNS] = true
		for _, ep := range s.Endpoints {
			interfaces[ep.HostLink], interfaces[overlay.LinkName(ep.NetworkID, s.ContainerID)] = true, true
		}
	}
	return errors.Join(m.links.SweepPairs(interfaces), m.kernel.spaces.Sweep(spaces))
}

// Run does the background work until ctx ends: it prepares namespaces, restores deleted rules and
// answers DNS queries. Containers and their networks stay when it returns.
func (m *Manager) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range []func(context.Context) error{
		m.kernel.spaces.Run, m.firewall.Run, m.overlay.Run, m.claims.Run, m.watchFirewall, m.kernel.files.followHost,
		m.watchForwarding, m.kernel.borders.run, m.kernel.borders.watch,
	} {
		g.Go(func() error { return run(ctx) })
	}
	if sockets := m.cfg.ResolverSockets; sockets != nil {
		g.Go(func() error { return sockets.Run(ctx) })
	}
	err := g.Wait()
	m.kernel.resolver.CloseAll()
	// The rules stay if containers or swarm networks remain.
	m.firewall.Close(len(m.store.all())+len(m.overlay.Networks()) > 0)
	m.id.close()
	m.underlay.Close()
	return errors.Join(err, m.overlay.Close(), m.kernel.ports.sockets.Close())
}

// Create creates a network and returns its id.
func (m *Manager) Create(ctx context.Context, req network.CreateRequest) (network.CreateResponse, error) {
	if err := labels.Check(labels.Network, req.Labels, nil); err != nil {
		return network.CreateResponse{}, err
	}
	id, err := m.networks.create(ctx, req)
	return network.CreateResponse{ID: id}, err
}

// Pooled reports whether a subnet lies in the address pools and overlaps no route of the host. A bridge with another subnet
// takes addresses away from the host.
func (m *Manager) Pooled(subnet netip.Prefix) (bool, error) {
	routed, err := m.links.Routed()
	if err != nil {
		return false, err
	}
	inPool := func(p pool.Pool) bool { return p.Base.Bits() <= subnet.Bits() && p.Base.Overlaps(subnet) }
	return slices.ContainsFunc(m.cfg.AddressPools, inPool) && !pool.Overlaps(subnet, routed), nil
}

// Remove removes a network that a user created and that has no containers.
func (m *Manager) Remove(ctx context.Context, ref string) error { return m.networks.remove(ctx, ref) }

// LookAtFirewall updates the condition health.FirewallDrops: which rules of other programs drop the
// packets of containers. It also updates health.SubnetOverlap, since other programs change routes too.
func (m *Manager) LookAtFirewall() {
	m.overlay.ReportOverlaps()
	bridge := ""
	if r := m.store.network(network.NetworkBridge); r != nil {
		bridge = r.Link
	}
	m.cfg.Health.Replace(health.FirewallDrops, m.firewall.Drops(bridge))
}

// firewallInterval is how often the rules of other programs are read.
const firewallInterval = time.Minute

func (m *Manager) watchFirewall(ctx context.Context) error {
	for {
		m.LookAtFirewall()
		if poll.Sleep(ctx, firewallInterval) != nil {
			return nil
		}
	}
}
