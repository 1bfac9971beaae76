// Package firewall maintains the nftables rules of the host's bridges: traffic between bridges, the host
// and the outside, and published ports. It restores rules that other programs delete, and adds accept
// rules to other firewalls on the host.
package firewall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/node/network/hostfw"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Names of the tables. The rules of skep-bridge are restored when another program deletes them.
// skep-user belongs to the operator, and the daemon only creates it. A packet that it drops is dropped,
// and one that it accepts still passes the other chains: see docs/internals/design/firewalls.md.
const (
	Table     = "skep-bridge"
	MeshTable = "skep-mesh"
	// ZonesTable has the UDP flows of the mesh that moved to another task.
	ZonesTable = "skep-zones"
	ESPTable   = "skep-esp" // encrypted networks
	// VXLANTable has the hosts from which the swarm's networks accept packets.
	VXLANTable = "skep-vxlan"
	// IngressTable keeps the tasks in the ingress network apart. It is of the family bridge.
	IngressTable = "skep-ingress"
	UserTable    = "skep-user"
)

const checkInterval = 5 * time.Second

// Config configures Rules.
type Config struct {
	NS     netns.NsHandle // the host's network namespace
	Owner  string         // marks the tables of this daemon
	Suffix string         // of the tables' names
	Off    bool           // create no rules
	Off6   bool           // create no rules for IPv6
	Passes *Mark          // packets with it reach every container
	Bus    string         // see hostfw.Config
	// NoEgressHook treats the kernel as one before Linux 5.16, whose nftables has no egress hook. Only
	// tests set it.
	NoEgressHook bool
	Health       *health.Board
	Log          *slog.Logger
}

// Mark is a firewall mark and the mask with which it is compared.
type Mark struct{ Value, Mask uint32 }

// Bridge is a bridge network.
type Bridge struct {
	Link     string
	Subnets  []Subnet // of either family
	Internal bool     // without traffic to or from outside
	NoICC    bool     // without traffic between its containers
	Swarm    bool     // the gateway network, whose host also has bridges of the swarm
	Trusted  []string // interfaces from which published ports are reached at the containers' IP addresses, without NAT
}

// Subnet is a subnet of a bridge.
type Subnet struct {
	netip.Prefix
	Masquerade bool       // packets to the outside get a source address of the host (SNAT)
	From       netip.Addr // that address; if it is zero, the one of the outgoing interface is used
	Open       bool       // routed traffic is accepted to all ports of containers, published or not
	Routed     bool       // routed traffic is accepted to published ports, and ICMP
}

// Rules maintains the firewall rules of one daemon. The lock guards the description below as well as the
// rules in the kernel.
type Rules struct {
	cfg    Config
	nft    *nft.Conn
	Others *hostfw.Host             // firewalls of other programs
	input  atomic.Pointer[[]string] // see AcceptInput
	ioLock keylock.Mutex

	nets          map[string]Bridge // by interface
	forward       Ports             // the published ports
	sources       Sources
	clients       clients
	linked        Links
	macs          map[string]MACs // by port
	built         *ruleset        // nil if the rules are not in the kernel
	bridged       *bool           // see filtersBridged
	hasEgressHook func() bool     // reports whether nftables has an egress hook; it is tested once

	changes *keylock.Batcher[change]
}

// ruleset describes the rules that were last written to the kernel.
type ruleset struct {
	families []nft.Family
	rules    map[nft.Family]map[string]int // number of rules, by chain
	intactAt uint32                        // the last generation of the namespace's rules that had all of them
}

// New returns Rules that are not in the kernel yet; Restore writes them.
func New(cfg Config) *Rules {
	r := &Rules{cfg: cfg, nft: nft.On(cfg.NS), Others: OtherFirewalls(cfg), ioLock: keylock.NewMutex(), nets: map[string]Bridge{}, forward: Ports{}, sources: Sources{}, clients: clients{}, linked: Links{}, macs: map[string]MACs{}}
	r.hasEgressHook = sync.OnceValue(func() bool { return !cfg.NoEgressHook && r.nft.HasEgress(r.table()+"-try") })
	r.changes = keylock.NewBatcher(r.change)
	return r
}

func (r *Rules) lock()   { r.ioLock.Lock() }
func (r *Rules) unlock() { r.ioLock.Unlock() }

// LoadBridge adds a network that exists already. Restore writes its rules.
func (r *Rules) LoadBridge(b Bridge) { r.nets[b.Link] = b }

// LoadContainer adds the ports, addresses and links of a container that runs already. Restore writes
// their rules.
func (r *Rules) LoadContainer(ports Ports, clients []netip.Prefix, sources Sources, links Links) {
	maps.Copy(r.forward, ports)
	maps.Copy(r.sources, sources)
	maps.Copy(r.clients, ports.clientLimits(clients))
	maps.Copy(r.linked, links)
}

// Add adds a network.
func (r *Rules) Add(b Bridge) error {
	defer r.AcceptInOtherFirewalls(context.Background()) // its calls have their own timeouts
	r.lock()
	defer r.unlock()
	r.nets[b.Link] = b
	return r.build()
}

// Remove removes the network of an interface. It is idempotent.
func (r *Rules) Remove(name string) error {
	defer r.AcceptInOtherFirewalls(context.Background()) // its calls have their own timeouts
	r.lock()
	defer r.unlock()
	if _, ok := r.nets[name]; !ok {
		return nil
	}
	if err := link.RouteLoopback(r.cfg.NS, false, name); err != nil { // an operator's bridge outlives its network
		return err
	}
	delete(r.nets, name)
	return r.build()
}

// without returns the entries of a that b does not have, or has with another value.
func without[M ~map[K]V, K comparable, V any](a, b M, same func(V, V) bool) M {
	out := M{}
	for k, v := range a {
		if other, ok := b[k]; !ok || !same(v, other) {
			out[k] = v
		}
	}
	return out
}

func (r *Rules) table() string { return Table + r.cfg.Suffix }

// families returns the address families that need rules: always IPv4, and IPv6 if it is in use.
func (r *Rules) families() []nft.Family {
	if r.cfg.Off6 {
		return []nft.Family{nft.IP4}
	}
	for _, b := range r.nets {
		if slices.ContainsFunc(b.Subnets, func(s Subnet) bool { return !s.Addr().Is4() }) {
			return []nft.Family{nft.IP4, nft.IP6}
		}
	}
	for _, to := range r.forward {
		if !to.Addr().Is4() {
			return []nft.Family{nft.IP4, nft.IP6}
		}
	}
	return []nft.Family{nft.IP4}
}

// build replaces all rules in one transaction.
func (r *Rules) build() error {
	if r.cfg.Off {
		return nil
	}
	bridged := r.filtersBridged()
	previous := r.built
	r.built = nil
	rs := &ruleset{families: r.families(), rules: map[nft.Family]map[string]int{}}
	b := r.nft.Batch()
	for _, f := range rs.families {
		// The operator's table and chain; both may exist.
		b.BaseChain(b.EnsureTable(f, UserTable), "forward", nft.EarlyForward)
		t := b.RecreateTable(f, r.table())
		rules := &builder{Batch: b, f: f, t: t, passes: r.cfg.Passes, rules: map[string]int{b.SetOwner(t, r.cfg.Owner).Name: 0}}
		for _, link := range slices.Sorted(maps.Keys(r.nets)) {
			rules.nets = append(rules.nets, r.nets[link])
		}
		rules.clients, rules.linked = r.clients, r.linked
		rules.sets(r.forward)
		rules.nat()
		rules.filter()
		rs.rules[f] = rules.rules
	}
	if bridged {
		rs.rules[nft.Bridge] = r.writeSources(b)
	}
	if previous != nil && len(previous.families) > len(rs.families) { // IPv6 is no longer in use
		b.DeleteTable(nft.IP6, r.table())
	}
	if err := b.Commit(); err != nil {
		return fmt.Errorf("firewall: %w", err)
	}
	r.built = rs
	return link.RouteLoopback(r.cfg.NS, true, slices.Collect(maps.Keys(r.nets))...)
}

// Run restores rules that other programs delete: at once if the kernel reports it, otherwise within
// seconds.
func (r *Rules) Run(ctx context.Context) error {
	if r.cfg.Off {
		return nil
	}
	wake := make(chan struct{}, 1)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		if err := watchRules(ctx, r.cfg.NS, wake); err != nil {
			r.cfg.Log.Warn("no reports of firewall changes, checking periodically", "err", err)
		}
		return nil
	})
	g.Go(func() error {
		for {
			periodic := false
			select {
			case <-ctx.Done():
				return nil
			case <-wake:
			case <-r.Others.Changed():
			case <-wakeup.After(checkInterval):
				periodic = true
			}
			if _, err := r.Check(); err != nil {
				r.cfg.Health.Set(health.RulesGone, r.table(), err.Error())
			} else {
				r.cfg.Health.Clear(health.RulesGone, r.table())
			}
			r.AcceptInOtherFirewalls(ctx)
			if periodic {
				continue
			}
			select { // a program that changes rules all the time must not keep the daemon busy
			case <-ctx.Done():
			case <-time.After(checkInterval / 10):
			}
		}
	})
	return g.Wait()
}

// Restore writes all rules to the kernel.
func (r *Rules) Restore() error {
	if r.cfg.Off {
		return r.clear() // an earlier daemon may have left rules
	}
	r.lock()
	defer r.unlock()
	return r.build()
}

// Check writes the rules again if some are missing in the kernel, and reports whether that was necessary.
func (r *Rules) Check() (restored bool, err error) {
	r.lock()
	defer r.unlock()
	if err := r.restoreMACTables(); err != nil {
		return false, err
	}
	if r.built != nil && r.intact() {
		return false, nil
	}
	r.cfg.Log.Info("firewall rules changed by another program, restoring them")
	return true, r.build()
}

// intact reports whether the kernel still has the operator's table, and as many rules in each chain as build wrote.
func (r *Rules) intact() bool {
	generation, known := r.nft.Generation()
	if known && generation == r.built.intactAt {
		return true
	}
	for _, f := range r.built.families {
		if !r.nft.Has(f, UserTable) {
			return false
		}
	}
	for f, chains := range r.built.rules {
		for chain, want := range chains {
			if r.nft.Rules(f, r.table(), chain) != want {
				return false
			}
		}
	}
	r.built.intactAt = generation
	return true
}

// Close deletes this daemon's tables and its rules in other firewalls. If keep is set, they stay, since containers
// run on without the daemon.
func (r *Rules) Close(keep bool) {
	defer r.disconnect()
	if r.cfg.Off || keep {
		r.Others.HangUp()
		return
	}
	if err := r.clear(); err != nil {
		r.cfg.Log.Warn("firewall rules not deleted", "err", err)
	}
}

func (r *Rules) disconnect() {
	r.lock()
	defer r.unlock()
	r.nft.Close()
}

// clear deletes all rules of this daemon.
func (r *Rules) clear() error {
	err := r.Others.Close(context.Background())
	r.lock()
	defer r.unlock()
	if e := link.RouteLoopback(r.cfg.NS, false, slices.Collect(maps.Keys(r.nets))...); e != nil {
		return errors.Join(err, e)
	}
	r.built = nil
	return errors.Join(err, DropTables(r.cfg.NS, r.nft, r.cfg.Suffix))
}

// DropTables deletes a daemon's tables, if there are any.
func DropTables(ns netns.NsHandle, c *nft.Conn, suffix string) error {
	if err := stopLoopback(ns, c, suffix); err != nil {
		return err
	}
	tables := []string{Table, MeshTable, ZonesTable, ESPTable, VXLANTable}
	var ipv6Tables []string // only existing ones, since a kernel may lack the family
	for _, table := range tables {
		if c.Has(nft.IP6, table+suffix) {
			ipv6Tables = append(ipv6Tables, table)
		}
	}
	b := c.Batch()
	for _, table := range tables {
		b.DeleteTable(nft.IP4, table+suffix)
	}
	for _, table := range ipv6Tables {
		b.DeleteTable(nft.IP6, table+suffix)
	}
	return errors.Join(b.Commit(), dropBridgeTable(c, Table+suffix), dropBridgeTable(c, IngressTable+suffix))
}

// stopLoopback disables the routing of 127.0.0.0/8 on the bridges in a daemon's rules. A bridge that an
// operator created stays when the rules are deleted.
func stopLoopback(ns netns.NsHandle, c *nft.Conn, suffix string) error {
	if !c.Has(nft.IP4, Table+suffix) {
		return nil
	}
	var names []string
	for _, set := range bridgeSets(nft.TableOf(nft.IP4, Table+suffix)) {
		members, err := c.Interfaces(set)
		if err != nil {
			return err
		}
		names = append(names, members...)
	}
	return link.RouteLoopback(ns, false, names...)
}

// DropEmptyUserTable deletes the operator's table if it is empty.
func DropEmptyUserTable(ns netns.NsHandle) error {
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	for _, f := range []nft.Family{nft.IP4, nft.IP6} {
		if empty, err := c.Empty(f, UserTable); err == nil && empty {
			b.DeleteTable(f, UserTable)
		}
	}
	return b.Commit()
}
