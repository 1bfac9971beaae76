// Package gossip detects nodes that do not answer. Every node runs it. It carries no other state
// and makes no decisions: the leader checks a suspicion itself (see package dispatch), and so does a
// node that has no leader (see package membership).
package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/skep-dev/skep/internal/errs"
)

// Port is the gossip port, TCP and UDP.
const Port = 7946

// A host is probed at least every half second, has half a second to answer, directly or through
// other nodes, and one more second to refute the suspicion.
const (
	probeInterval  = 500 * time.Millisecond
	probeTimeout   = 250 * time.Millisecond
	suspicionMult  = 2
	rejoinInterval = 5 * time.Second
)

// Config configures Gossip.
type Config struct {
	NodeID string
	// Addr is the address of the node, and the only one on which gossip listens.
	Addr netip.Addr
	// Port is another port, for tests.
	Port uint16
	// Peers returns the addresses of the managers.
	Peers func() []netip.Addr
	// TLS takes over the connections to the port that begin a TLS handshake, and returns after it. It may be nil.
	TLS func(net.Conn)
	// Transport replaces the network in tests. It may be nil.
	Transport NewTransport
	Log       *slog.Logger
}

// Gossip is the gossip member of this node.
type Gossip struct {
	cfg Config

	mu       sync.Mutex
	ring     *memberlist.Keyring // nil before the first call of Use
	alive    map[string]string   // address of each node
	dead     map[string]string   // last address of each node
	watchers map[chan struct{}]bool
}

// New returns a Gossip.
func New(cfg Config) *Gossip {
	if cfg.Port == 0 {
		cfg.Port = Port
	}
	return &Gossip{cfg: cfg, alive: map[string]string{}, dead: map[string]string{}, watchers: map[chan struct{}]bool{}}
}

// Dead returns the nodes that answered before but do not any more.
func (g *Gossip) Dead() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.dead))
}

// DeadAddrs returns the last address of each node in Dead.
func (g *Gossip) DeadAddrs() map[string]netip.Addr {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := make(map[string]netip.Addr, len(g.dead))
	for node, addr := range g.dead {
		all[node], _ = netip.ParseAddr(addr) // memberlist has formatted it
	}
	return all
}

// Inherit marks every node that an earlier Gossip on this host knew, alive or dead, as dead until it answers. A new
// Gossip would otherwise never learn of the nodes that are gone.
func (g *Gossip) Inherit(earlier *Gossip) {
	earlier.mu.Lock()
	known := maps.Clone(earlier.alive)
	maps.Copy(known, earlier.dead)
	earlier.mu.Unlock()
	delete(known, g.cfg.NodeID)
	for node, addr := range known {
		g.set(node, addr, true)
	}
}

// Alive returns the nodes that answer, including this one.
func (g *Gossip) Alive() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.alive))
}

// Watch returns a channel that is signalled after changes of Dead, and a function that ends the
// watch. Signals carry no data and merge.
func (g *Gossip) Watch() (<-chan struct{}, func()) {
	ch := make(chan struct{}, 1)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watchers[ch] = true
	return ch, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.watchers, ch)
	}
}

// set records a node as dead or alive, and signals the watchers if that changes Dead.
func (g *Gossip) set(node, addr string, dead bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if dead {
		delete(g.alive, node)
	} else {
		g.alive[node] = addr
	}
	if _, was := g.dead[node]; was == dead {
		return
	}
	if dead {
		g.dead[node] = addr
	} else {
		delete(g.dead, node)
	}
	for ch := range g.watchers {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// addrs returns the addresses of the nodes that answer. It does not use Memberlist.Members, whose nodes memberlist
// changes concurrently.
func (g *Gossip) addrs() map[string]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	known := map[string]bool{}
	for _, a := range g.alive {
		known[a] = true
	}
	return known
}

// Use sets the key that encrypts and authenticates messages, with 32 bytes. Messages with one of
// the other keys are accepted too.
func (g *Gossip) Use(key []byte, others ...[]byte) error {
	all := append([][]byte{key}, others...)
	for _, k := range all {
		if len(k) != 32 {
			return errs.Invalidf("gossip: a key has 32 bytes, not %d", len(k))
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ring == nil {
		ring, err := memberlist.NewKeyring(others, key)
		g.ring = ring
		return err
	}
	for _, k := range all {
		if err := g.ring.AddKey(k); err != nil {
			return err
		}
	}
	if err := g.ring.UseKey(key); err != nil {
		return err
	}
	for _, k := range slices.Clone(g.ring.GetKeys()) { // RemoveKey shifts the elements of that slice
		if !slices.ContainsFunc(all, func(wanted []byte) bool { return bytes.Equal(k, wanted) }) {
			if err := g.ring.RemoveKey(k); err != nil {
				return err
			}
		}
	}
	return nil
}

// Run gossips until ctx ends, and then stops without telling the other members. Use must be called first. Known nodes
// are kept for the next Run.
func (g *Gossip) Run(ctx context.Context) error {
	g.mu.Lock()
	ring := g.ring
	g.mu.Unlock()
	if ring == nil {
		return errs.Invalidf("gossip: there is no key")
	}
	conf := g.config(ring)
	if g.cfg.Transport != nil {
		conf.Transport = g.cfg.Transport(g.cfg.TLS)
	} else {
		t, err := newTransport(conf.BindAddr, conf.BindPort, g.cfg.TLS, conf.Logger)
		if err != nil {
			return fmt.Errorf("gossip: %w", err)
		}
		conf.Transport = t
	}
	m, err := memberlist.Create(conf)
	if err != nil {
		return fmt.Errorf("gossip: %w", errors.Join(err, conf.Transport.Shutdown()))
	}
	ticker := time.NewTicker(rejoinInterval) // not wakeup.After, or after a partition all hosts would join in the same second
	defer ticker.Stop()
	for {
		g.join(m)
		select {
		case <-ctx.Done():
			// Memberlist.Leave is not called: it takes longer than a daemon needs to restart, and a host that shuts down
			// tells the leader itself.
			return m.Shutdown()
		case <-ticker.C:
		}
	}
}

// join contacts managers that are not members. It is repeated, so that both sides of a healed
// partition find each other.
func (g *Gossip) join(m *memberlist.Memberlist) {
	known := g.addrs()
	var missing []string
	for _, a := range g.cfg.Peers() {
		if a = a.Unmap(); !known[a.String()] && a != g.cfg.Addr {
			missing = append(missing, net.JoinHostPort(a.String(), strconv.Itoa(int(g.cfg.Port))))
		}
	}
	if len(missing) == 0 {
		return
	}
	if _, err := m.Join(missing); err != nil {
		g.cfg.Log.Debug("gossip: managers do not answer", "err", err)
	}
}

func (g *Gossip) config(ring *memberlist.Keyring) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = g.cfg.NodeID
	c.BindAddr, c.AdvertiseAddr = g.cfg.Addr.String(), g.cfg.Addr.String()
	c.BindPort, c.AdvertisePort = int(g.cfg.Port), int(g.cfg.Port)
	c.Keyring = ring
	c.Events = events{g}
	c.ProbeInterval, c.ProbeTimeout, c.SuspicionMult = probeInterval, probeTimeout, suspicionMult
	c.GossipInterval = probeInterval // one wake-up serves both; probes and their answers carry news too
	c.TCPTimeout = 2 * time.Second
	c.DeadNodeReclaimTime = time.Second // a node may return with another address
	c.EnableCompression = false
	c.Logger = log.New(lines{g.cfg.Log}, "", 0)
	return c
}

// events records members that join and leave.
type events struct{ g *Gossip }

func (e events) NotifyJoin(n *memberlist.Node)   { e.g.set(n.Name, n.Addr.String(), false) }
func (e events) NotifyUpdate(n *memberlist.Node) { e.g.set(n.Name, n.Addr.String(), false) }
func (e events) NotifyLeave(n *memberlist.Node) {
	if n.Name != e.g.cfg.NodeID {
		e.g.set(n.Name, n.Addr.String(), true)
	}
}

// lines writes memberlist's log lines at debug level.
type lines struct{ log *slog.Logger }

func (l lines) Write(b []byte) (int, error) {
	l.log.Debug("gossip: " + strings.TrimSpace(string(b)))
	return len(b), nil
}
