package overlay

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/floatingip"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/node/network/tcpprobe"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// mesh is this host's part of the routing mesh: the rules that redirect connections to published ports to
// tasks, the sockets that reserve these ports, and the host's floating IPs. Except for disconnected, it belongs to
// the holder of Overlay.ioLock.
type mesh struct {
	cfg          Config
	ns           netns.NsHandle
	wire         *wire      // to the host's netfilter
	table        string     // of the rules
	rules        *meshState // in the kernel; nil if they are not known
	absent       bool       // the kernel has no rules
	ports        *meshPorts
	floats       *floatingip.Host
	disconnected atomic.Bool // no manager answers
}

func newMesh(ns netns.NsHandle, cfg Config, wire *wire) *mesh {
	return &mesh{
		cfg: cfg, ns: ns, wire: wire, table: firewall.MeshTable + cfg.Suffix,
		ports: &meshPorts{table: cfg.Ports, six: hostport.HasIPv6(ns), held: map[hostport.Key]bool{},
			taken: map[hostport.Key]string{}, searchedAt: map[hostport.Key]time.Time{}, activity: newActivity(cfg.InUse)},
		floats: floatingip.New(cfg.Links, ns, cfg.Log),
	}
}

// meshState is the state from which the rules of the routing mesh are generated.
type meshState struct {
	bridge  string
	addrs   []netip.Addr // of this node in the ingress network, one for each family
	subnets cluster.Subnets
	ports   map[hostport.Key]publication
	gone    map[netip.Addr]bool // view.rejects
	tasks   map[netip.Addr]bool // existing tasks that are not lost, serving or not
	floats  []netip.Prefix      // assigned to this node
	alone   bool                // the swarm has no other node
}

// vanished reports whether an address belonged to a task that is lost or does not exist any more.
func (m *meshState) vanished(a netip.Addr) bool { return m.subnets.Contains(a) && !m.tasks[a] }

// wantedMesh derives the mesh from the ingress network's view. It returns nil if the host has
// no address in such a network.
func wantedMesh(views map[string]*view, devices map[string]*device, at place) *meshState {
	for _, id := range slices.Sorted(maps.Keys(views)) {
		v := views[id]
		// Find the ingress network in which this node has an address. A removed one may coexist with its successor.
		if !v.net.Ingress || v.net.Removed || !v.net.NodeAddr.Is4() {
			continue
		}
		if d := devices[id]; d != nil && d.hidden {
			continue // another swarm's node on this host has the same subnet; see placement.hides
		}
		w := &meshState{
			bridge: at.links(v.net.VNI).bridge, addrs: v.inBoth(v.net.NodeAddr), subnets: v.subnets,
			ports: v.published(), gone: v.rejects, tasks: map[netip.Addr]bool{}, floats: v.net.Floats,
			alone: !slices.ContainsFunc(v.peers, func(p nodeapi.Peer) bool { return p.NodeAddr != v.net.NodeAddr }),
		}
		if !v.publishes() {
			clear(w.ports)
		}
		for _, e := range v.endpoints {
			if !v.lost[e.Addr] {
				v.addInBoth(w.tasks, e.Addr)
			}
		}
		return w
	}
	return nil
}

// follow updates the rules for published ports in one transaction. A port is held before its rule
// is added, and released after its rule is removed. Until the wanted state is complete, nothing of
// an earlier process is removed.
func (m *mesh) follow(want *meshState, complete bool) error {
	if m.cfg.NoRules {
		return nil
	}
	if want == nil {
		if !complete {
			return nil
		}
		m.holdFloats(nil)
		return m.remove()
	}
	if complete {
		m.floats.Alone = want.alone
		m.holdFloats(want.floats)
	}
	if err := m.dropForeignAddrs(want.ports); err != nil {
		return fmt.Errorf("routing mesh: this host's addresses: %w", err)
	}
	hold := m.ports.inBoth(want.ports)
	m.ports.published.Store(&hold)
	if err := m.ports.acquire(hold, m.portsOfOtherNodes); err != nil {
		return fmt.Errorf("routing mesh: %w", err)
	}
	m.reportTaken()
	redirectInnerPorts(want.ports, hold)
	for p := range want.ports {
		if m.ports.taken[p] != "" {
			delete(want.ports, p)
		}
	}
	if was := m.rules; was == nil || !was.same(want) {
		if err := m.change(was, want); err != nil {
			return fmt.Errorf("routing mesh: %w", err)
		}
	}
	// route_localnet is safe only now that the rules drop packets from outside to 127.0.0.0/8.
	if err := link.RouteLoopback(m.ns, true, want.bridge); err != nil {
		return fmt.Errorf("routing mesh: %w", err)
	}
	m.ports.activity.follow(hold)
	return m.ports.release(hold)
}

// portsOfOtherNodes returns the ports that other swarm nodes of the network namespace publish. Their rules stay
// while their daemons restart, although nothing holds the ports then.
func (m *mesh) portsOfOtherNodes() (ports []hostport.Key, err error) {
	tables, err := m.wire.nft.Tables(nft.IP4, firewall.MeshTable)
	if err != nil {
		return nil, err
	}
	for _, name := range tables {
		if name == m.table {
			continue
		}
		for _, f := range []nft.Family{nft.IP4, nft.IP6} {
			for _, single := range []bool{false, true} {
				keys, err := m.wire.nft.Keys(heldSet(nft.TableOf(f, name), single))
				if err != nil {
					continue // the node has left its swarm, or the table is only of IPv4
				}
				for _, k := range keys {
					ports = append(ports, heldPorts(f, k)...)
				}
			}
		}
	}
	return ports, nil
}

// heldPorts returns the ports of the host that an element of a heldSet stands for. Those of IPv4 are also
// held in IPv6, by a relay.
func heldPorts(f nft.Family, key []byte) (ports []hostport.Key) {
	at := everywhere
	// The key may begin with an address. One in innerNet belongs to a port with the PROXY protocol, which counts as held
	// at all addresses.
	if a, single := netip.AddrFromSlice(key[:len(key)-nft.PortKeyLen]); single && !innerNet.Contains(a) {
		at = []netip.Addr{a}
	} else if f == nft.IP6 {
		at = everywhere[1:]
	}
	proto, port := nft.ReadPortKey(key[len(key)-nft.PortKeyLen:])
	for _, a := range at {
		ports = append(ports, hostport.Key{Addr: a, Proto: proto, Port: port})
	}
	return ports
}

const heldFloats = "this node's set of floating addresses"

// holdFloats configures the host's floating IPs. Errors are reported and retried, and do not affect published
// ports.
func (m *mesh) holdFloats(want []netip.Prefix) {
	if err := m.floats.Reconcile(want, m.cfg.DataAddr(), m.disconnected.Load()); err != nil {
		m.cfg.Health.Set(health.DataPath, heldFloats, err.Error())
	} else {
		m.cfg.Health.Clear(health.DataPath, heldFloats)
	}
}

// Connected notes whether a manager answers this node. Floating addresses depend on it.
func (o *Overlay) Connected(yes bool) { o.mesh.disconnected.Store(!yes) }

// reportTaken reports which programs hold published ports that this host cannot serve.
func (m *mesh) reportTaken() {
	taken := make(map[string]string, len(m.ports.taken))
	for p, owner := range m.ports.taken {
		// The IPv4 and the IPv6 port have one name, and the owner of only one of them may be known. Prefer a known owner,
		// and of two the first in alphabetical order, so that the result does not depend on the map's order.
		if name := p.String(); taken[name] == "" || taken[name] == unknownOwner || owner != unknownOwner && owner < taken[name] {
			taken[name] = owner
		}
	}
	m.cfg.Health.Replace(health.PortTaken, taken)
}

func (m *meshState) same(w *meshState) bool {
	return m.sameBase(w) && mapsEqual(m.ports, w.ports) && mapsEqual(m.gone, w.gone)
}

// sameBase reports whether m and w differ at most in what changePorts and changeGone can update.
func (m *meshState) sameBase(w *meshState) bool {
	return m.bridge == w.bridge && slices.Equal(m.addrs, w.addrs) && slices.Equal(m.subnets, w.subnets)
}

// change updates the rules from was, which is nil if they are not known, to want. It then ends or moves the tracked
// flows that the change has made stale.
func (m *mesh) change(was, want *meshState) error {
	rebuild := was == nil || !was.sameBase(want)
	unusedIPv6 := rebuild && len(want.addrs) == 1 && m.wire.nft.Has(nft.IP6, m.table)
	b := m.wire.nft.Batch()
	m.rules, m.absent = nil, false // unknown if the transaction fails
	if unusedIPv6 {
		b.DeleteTable(nft.IP6, m.table)
	}
	for _, addr := range want.addrs {
		if rebuild {
			installMesh(b, m.table, addr, want, m.cfg.LocalBridges)
			continue
		}
		t := nft.TableOf(nft.FamilyOf(addr), m.table)
		changePorts(b, t, was.ports, want.ports)
		changeGone(b, t, was.gone, want.gone)
	}
	if err := b.Commit(); err != nil {
		return err
	}
	m.rules = want
	taskLeft := was == nil // unknown counts as yes
	for a := range want.gone {
		taskLeft = taskLeft || !was.gone[a]
	}
	if stale := staleMeshFlows(was, want); stale != nil || taskLeft {
		return m.endFlows(stale, want)
	}
	return nil
}

// endFlows ends or moves the stale UDP flows, and resets the TCP connections to tasks that have vanished. It deletes
// the flows of those, or the client's next connection from the same port would have the same backend.
func (m *mesh) endFlows(stale udpFlow, now *meshState) error {
	var waiting []tcpprobe.Connection
	decideTCP := func(f *conntrack.Flow) conntrack.Action {
		task := f.ReplySource.Addr()
		balanced := f.OriginalDest.Addr() != task && now.vanished(task)
		direct := now.gone[task] && slices.Contains(now.addrs, f.OriginalSource.Addr()) // such as the gateway's
		if (balanced || direct) && f.Established() && len(waiting) < tcpprobe.Max {
			waiting = append(waiting, tcpprobe.Connection{Local: f.OriginalSource, Remote: f.OriginalDest})
		}

		if balanced {
			return conntrack.Delete
		}
		return conntrack.Keep
	}

	if err := m.wire.forget(stale, func(a netip.Addr) bool { return !now.gone[a] }, decideTCP); err != nil {
		return err
	}

	if err := tcpprobe.Send(m.ns, waiting); err != nil {
		m.cfg.Log.Warn("idle connections to a lost task stay open until they send", "err", err)
	}
	return nil
}

// flushed reports whether another program removed the rules.
func (m *mesh) flushed() bool {
	return m.rules != nil && m.wire.nft.Rules(nft.IP4, m.table, "pre") <= 0
}

// remove removes the rules, also those of an earlier process, and releases all ports.
func (m *mesh) remove() error {
	if m.absent || m.cfg.NoRules {
		return nil
	}
	if m.rules != nil {
		if err := link.RouteLoopback(m.ns, false, m.rules.bridge); err != nil {
			return fmt.Errorf("routing mesh: %w", err)
		}
	}
	six := m.wire.nft.Has(nft.IP6, m.table)
	b := m.wire.nft.Batch()
	for _, table := range []string{m.table, m.wire.zones} {
		b.DeleteTable(nft.IP4, table)
		if six {
			b.DeleteTable(nft.IP6, table)
		}
	}
	if err := b.Commit(); err != nil {
		return fmt.Errorf("routing mesh: %w", err)
	}
	m.rules, m.absent = nil, true
	m.ports.activity.follow(nil)
	err := m.ports.release(nil)
	m.reportTaken()
	return err
}

// portMap returns the map from published ports to their chains, and heldSet the set of these ports. Ports at a
// single address have their own map and set.
func portMap(t *nft.Table, single bool) *nft.Set {
	if single {
		return t.Chains("ports-at", nft.Dest, nft.Proto, nft.Port)
	}
	return t.Chains("ports", nft.Proto, nft.Port)
}

func heldSet(t *nft.Table, single bool) *nft.Set {
	if single {
		return t.Set("held-at", nft.Dest, nft.Proto, nft.Port)
	}
	return t.Set("held", nft.Proto, nft.Port)
}

// installMesh replaces all rules of the mesh in the family of addr, which is the node's own address. The
// addresses on localBridges are not unique in the swarm, so packets from there get addr as their source.
func installMesh(b *nft.Batch, table string, addr netip.Addr, w *meshState, localBridges []string) {
	f := nft.FamilyOf(addr)
	t := b.RecreateTable(f, table)
	gone := b.Set(goneSet(t))
	// The ingress bridge routes 127.0.0.0/8 for the host's own connections. Packets from outside must not use
	// that.
	b.Rule(b.BaseChain(t, "raw", nft.Raw), nft.NotIif("lo"), nft.Within(nft.Dest, nft.Loopback(f)), nft.Drop())
	pre, out, in := b.BaseChain(t, "pre", nft.PreroutingNAT), b.BaseChain(t, "out", nft.OutputNAT), b.BaseChain(t, "in", nft.Input)
	if f == nft.IP6 {
		// Packets from ::1 cannot leave the host: a relay accepts the connection (package hostport).
		b.Rule(out, nft.Within(nft.Dest, nft.Loopback(f)), nft.Accept())
		b.Rule(in, nft.Within(nft.Dest, nft.Loopback(f)), nft.Accept())
		// The kernel does not forward packets from link-local addresses either.
		for _, c := range []nft.ChainRef{pre, out, in} {
			b.Rule(c, nft.Within(nft.Source, nft.LinkLocal), nft.Accept())
		}
	}
	for _, single := range []bool{true, false} {
		ports, held := b.Set(portMap(t, single)), b.Set(heldSet(t, single))
		b.Rule(pre, nft.ToHost(), nft.In(ports))
		b.Rule(out, nft.ToHost(), nft.In(ports))
		// Reject connections to ports without a serving task. They must not reach the daemon's sockets, which
		// only reserve the port.
		b.Reject(in, nft.Rule(nft.OriginalDirection(), nft.In(held)), nft.PortUnreachable)
	}
	post := b.BaseChain(t, "post", nft.PostroutingNAT)
	b.Rule(post, nft.Oif(w.bridge), nft.Within(nft.Source, nft.Loopback(f)), nft.SNAT(addr))
	for _, name := range localBridges {
		b.Rule(post, nft.IifLike(name), nft.Oif(w.bridge), nft.StatusDNAT(), nft.SNAT(addr))
	}
	b.Reject(b.BaseChain(t, "gone-forward", nft.Forward), nft.Rule(nft.Oif(w.bridge), nft.In(gone)), nft.HostUnreachable)
	// Tasks, and other hosts with a route to the ingress network, reach only published ports. The MAC address
	// distinguishes routed packets from bridged ones, which br_netfilter may pass to this hook.
	closed := b.BaseChain(t, "closed", nft.Forward)
	b.Rule(closed, nft.StatusDNAT(), nft.Accept())
	b.Rule(closed, nft.Oif(w.bridge), nft.Iif(w.bridge), nft.DestMAC(link.MACFor(w.addrs[0])), nft.Drop())
	b.Rule(closed, nft.Established(), nft.Accept())
	b.Rule(closed, nft.Oif(w.bridge), nft.NotIif(w.bridge), nft.Drop())
	// In the output hook, the outgoing interface is still that for the address before DNAT.
	b.Reject(b.BaseChain(t, "gone-out", nft.Output), nft.In(gone), nft.HostUnreachable)
	changePorts(b, t, nil, w.ports)
	changeGone(b, t, nil, w.gone)
}

// portChain returns the name of the chain of a published port.
func portChain(p hostport.Key) string {
	name := strings.Replace(p.String(), "/", "-", 1)
	if !p.Addr.IsUnspecified() {
		name += "-" + strings.ReplaceAll(p.Addr.String(), ":", "_")
	}
	return name
}

// changePorts updates the chains of published ports. Each port has one that selects the backend, so that a
// change of its tasks affects no other port.
func changePorts(b *nft.Batch, t *nft.Table, was, now map[hostport.Key]publication) {
	key := func(p hostport.Key) []byte {
		if p.Addr.IsUnspecified() {
			return nft.PortKey(p.Proto, p.Port)
		}
		return append(p.Addr.AsSlice(), nft.PortKey(p.Proto, p.Port)...)
	}
	for p, old := range was {
		if _, stays := now[p]; stays || !t.Matches(p.Addr) {
			continue
		}
		b.Del(portMap(t, !p.Addr.IsUnspecified()), nft.Chain(key(p), portChain(p)))
		if !old.wakes {
			b.Del(heldSet(t, !p.Addr.IsUnspecified()), nft.Element{Key: key(p)})
		}
		b.DeleteChain(t, portChain(p))
	}
	for p, to := range now {
		old, existed := was[p]
		if !t.Matches(p.Addr) || existed && old.like(to) && old.sameBackends(to.target) {
			continue
		}
		chain := b.EmptyChain(t, portChain(p))
		if from := to.from(); len(from) > 0 {
			b.OnlyFrom(chain, from)
		}
		if to.wakes {
			b.Rule(chain, nft.Count())
		}
		// Without backends the packet reaches the input hook, which rejects it if the port is in the heldSet.
		if len(to.backends) > 0 {
			b.Balance(chain, to.weightedBackends(), to.port, to.svc.BySource)
		}
		if !existed {
			b.Add(portMap(t, !p.Addr.IsUnspecified()), nft.Chain(key(p), portChain(p)))
		}
		// A port is in the heldSet unless its service scales to zero (wakes): then its connections wait for a task.
		switch rejected := existed && !old.wakes; {
		case !rejected && !to.wakes:
			b.Add(heldSet(t, !p.Addr.IsUnspecified()), nft.Element{Key: key(p)})
		case rejected && to.wakes:
			b.Del(heldSet(t, !p.Addr.IsUnspecified()), nft.Element{Key: key(p)})
		}
	}
}
