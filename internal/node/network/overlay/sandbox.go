package overlay

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/egress"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// taskTable is the name of skep's tables in a task's namespace. waysTable assigns conntrack zones by the node that
// a packet came through (nft.Conn.PartByNeighbour), and does not change while the task is in the ingress network.
const (
	taskTable = "skep-overlay"
	waysTable = "skep-ways"
)

// sandbox is a container's network namespace that is in at least one network.
type sandbox struct {
	log      *slog.Logger
	path     string
	id       namespace.ID
	ioLock   keylock.Mutex          // held while the namespace's rules change
	att      map[string]*attachment // by network; guarded by Overlay.mu
	hostHook func() bool            // see Overlay.hook
	// The following belong to the holder of ioLock.
	have      *taskRules       // in the kernel; nil if they are not known
	wire      *wire            // nil if it is not open
	hook      bool             // whether nftables can change frames at the egress of this namespace; set with wire
	reopened  bool             // disconnect was called, so the next rules may not be the namespace's first ones
	ipv4Relay *net.TCPListener // see startIPv4Relay
}

// taskRules is the state from which the tables in a task's namespace are generated, for both families.
type taskRules struct {
	subnets []netip.Prefix     // of the networks, sorted
	vips    map[string]*target // by network/service
	gone    map[netip.Addr]bool
	ingress ingressRules
	open    openPorts // in the ingress network
	// tracked says that the rules existed before the first packet, so that the set of UDP destinations is
	// complete.
	tracked bool
	// fresh says that no packet has arrived by the ingress network, if the task was not in it before.
	fresh bool
}

// ingressRules describes the rules by which a task's replies to clients return through the node that a client
// has contacted. It is zero if the task is not in the ingress network.
type ingressRules struct {
	ifName  string
	addr    netip.Addr
	gateway GatewayInfo
	six     netip.Prefix // IPv6 subnet; zero if the network has none
	own6    netip.Addr
}

func (o *Overlay) sandboxesOf(networks map[string]bool) []*sandbox {
	o.mu.Lock()
	defer o.mu.Unlock()
	var out []*sandbox
	for _, path := range slices.Sorted(maps.Keys(o.sandboxes)) {
		sb := o.sandboxes[path]
		for id := range sb.att {
			if networks[id] {
				out = append(out, sb)
				break
			}
		}
	}
	return out
}

// wantedRules derives a namespace's rules from the views of its networks. It returns false while one of them is
// not known: after a restart, the rules of the last process stay until a manager has sent the networks.
func (o *Overlay) wantedRules(sb *sandbox) (*taskRules, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	w := &taskRules{vips: map[string]*target{}, gone: map[netip.Addr]bool{}, tracked: !sb.reopened}
	if len(sb.att) == 0 {
		return nil, false
	}
	for id, a := range sb.att {
		v := o.views[id]
		if v == nil {
			return nil, false
		}
		w.tracked = w.tracked && !a.adopted
		maps.Copy(w.gone, v.rejects)
		if v.net.Ingress {
			w.ingress = ingressRules{ifName: a.ifName, addr: a.addr, six: v.subnets.IPv6().Prefix, own6: v.subnets.IPv6For(a.addr)}
			w.open = v.openAt(a.addr)
			w.fresh = !sb.reopened && !a.adopted
			if a.gateway != nil {
				w.ingress.gateway = *a.gateway
			}
			continue
		}
		for _, sub := range v.subnets {
			w.subnets = append(w.subnets, sub.Prefix)
		}
		for service, t := range v.targets {
			if t.svc.VIP.IsValid() {
				w.vips[id+"/"+service] = t
			}
		}
		for service, t := range v.ipv6Targets {
			if t.svc.VIP.IsValid() {
				w.vips[id+"/"+service+"/6"] = t
			}
		}
	}
	slices.SortFunc(w.subnets, func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) })
	return w, true
}

// syncSandbox updates a namespace's rules in one transaction, if they have changed. The namespace may be gone.
func (o *Overlay) syncSandbox(ctx context.Context, sb *sandbox) error {
	if err := sb.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer sb.ioLock.Unlock()
	want, known := o.wantedRules(sb)
	if !known || sb.have != nil && sb.have.same(want) {
		return nil
	}
	if err := sb.change(want); err != nil {
		sb.disconnect()
		return fmt.Errorf("namespace %s: %w", sb.path, err)
	}
	return nil
}

// change updates the namespace's rules to want, and then ends or moves the UDP flows that they have made stale.
func (sb *sandbox) change(want *taskRules) error {
	exists, err := sb.dial()
	if err != nil || !exists {
		return err
	}
	was := sb.have
	if err := sb.returnByMark(was, want); err != nil {
		return err
	}
	// An earlier process may have left rules of a family that is not used any more.
	staleIPv6 := was == nil && !want.tracked && !want.hasFamily(nft.IP6) && sb.wire.nft.Has(nft.IP6, taskTable)
	b := sb.wire.nft.Batch()
	for _, f := range families {
		switch {
		case !want.hasFamily(f):
			if staleIPv6 || was != nil && was.hasFamily(f) {
				b.DeleteTable(f, taskTable)
			}
		case was == nil || !was.hasFamily(f):
			installTask(b, f, want, sb.hook)
		default:
			changeTask(b, f, was, want, sb.hook)
		}
	}
	if err := b.Commit(); err != nil {
		return err
	}
	// Assign conntrack zones only if no packet has arrived yet: existing connections would be taken for new ones.
	if want.fresh && (was == nil || was.ingress != want.ingress) {
		for _, f := range want.ingress.families() {
			if err := sb.wire.nft.PartByNeighbour(f, waysTable, want.ingress.ifName); err != nil {
				return err
			}
		}
	}
	sb.have = want
	if was != nil && was.ingress != want.ingress {
		sb.stopIPv4Relay()
	}
	if err := sb.startIPv4Relay(want.ingress); err != nil {
		sb.log.Info("IPv6 clients do not reach programs in this container that only listen on IPv4", "namespace", sb.path, "err", err)
	}
	stale, vips := staleVIPFlows(was, want)
	if stale == nil || want.tracked && !sb.wire.anyUDP(want, vips) {
		return nil // no flow can be stale, or it is certain that no UDP packet was sent to the changed virtual IPs
	}
	return sb.wire.forget(stale, func(a netip.Addr) bool { return !want.gone[a] }, nil)
}

// returnByMark attaches an eBPF program that does the work of the chain ingress-egress, if nftables has no usable
// egress hook. The program is removed with its interface.
func (sb *sandbox) returnByMark(was, want *taskRules) error {
	if sb.hook || want.ingress.ifName == "" || was != nil && was.ingress == want.ingress {
		return nil // nftables does the work, the task is not in the ingress network, or the program is attached already
	}
	return egress.ToMarked(sb.wire.ns, want.ingress.ifName)
}

// anyUDP reports whether UDP packets were sent to one of the keys of vips. It avoids searching the conntrack
// table, which takes some milliseconds because all namespaces share it: most services do not use UDP.
func (w *wire) anyUDP(r *taskRules, vips map[netip.Addr][]netip.Addr) bool {
	for _, f := range families {
		if !r.hasFamily(f) {
			continue
		}
		seen, err := w.nft.Addrs(udpSet(nft.TableOf(f, taskTable)))
		if err != nil || slices.ContainsFunc(seen, func(a netip.Addr) bool { _, ours := vips[a]; return ours }) {
			return true
		}
	}
	return false
}

// dial connects to the namespace's netfilter. It returns false if the namespace is gone.
func (sb *sandbox) dial() (bool, error) {
	if sb.wire != nil {
		return true, nil
	}
	ns, id, err := namespace.Open(sb.path)
	defer namespace.Close(ns)
	if err != nil || id != sb.id {
		return false, ignoreMissing(err)
	}
	if sb.wire, err = dial(ns); err != nil {
		return false, err
	}
	// Recent kernels refuse to change frames in a namespace of another user namespace, so try it in such a namespace.
	sb.hook = sb.hostHook() && (!namespace.Remapped(ns) || sb.wire.nft.HasEgress(taskTable+"-try"))
	return true, nil
}

// disconnect closes the connection to the namespace. The next change writes all rules again.
func (sb *sandbox) disconnect() {
	sb.stopIPv4Relay()
	sb.wire.close()
	sb.reopened = true
	sb.wire, sb.have = nil, nil
}

// families are the address families, each with its own table. That for IPv6 exists only if a network has IPv6.
var families = []nft.Family{nft.IP4, nft.IP6}

// hasFamily reports whether a namespace has rules of a family.
func (r *taskRules) hasFamily(f nft.Family) bool {
	return f == nft.IP4 || r.ingress.six.IsValid() || slices.ContainsFunc(r.subnets, func(p netip.Prefix) bool { return nft.FamilyOf(p.Addr()) == f })
}

func (r *taskRules) same(w *taskRules) bool {
	return r.ingress == w.ingress && r.open.equal(w.open) && slices.Equal(r.subnets, w.subnets) &&
		mapsEqual(r.vips, w.vips) && mapsEqual(r.gone, w.gone)
}

func mapsEqual[K, V comparable](a, b map[K]V) bool {
	if len(a) != len(b) {
		return false
	}
	for k, v := range a {
		if w, ok := b[k]; !ok || w != v {
			return false
		}
	}
	return true
}

func vipMap(t *nft.Table) *nft.Set { return t.Chains("vips", nft.Dest) }

func goneSet(t *nft.Table) *nft.Set { return t.Set("gone", nft.Dest) }

// udpSet returns the set of UDP destinations in the networks.
func udpSet(t *nft.Table) *nft.Set { return t.Memory("udp", 1<<16, nft.Dest) }

// steer writes the rules of the chain for new connections.
func steer(b *nft.Batch, c nft.ChainRef, t *nft.Table, subnets []netip.Prefix) {
	for _, p := range subnets {
		if t.Matches(p.Addr()) {
			b.Rule(c, nft.Transport(unix.IPPROTO_UDP), nft.Within(nft.Dest, p), nft.AddToSet(udpSet(t)))
		}
	}

	// The match of the direction keeps connection tracking on. The kernel ends it with the last rule that needs it, and
	// would stop translating open connections when no virtual IP has a backend left.
	b.Rule(c, nft.OriginalDirection(), nft.In(vipMap(t)))
}

// installTask replaces all rules of a family in a namespace. hook says that nftables has an egress hook.
func installTask(b *nft.Batch, f nft.Family, w *taskRules, hook bool) {
	t := b.RecreateTable(f, taskTable)
	b.Set(vipMap(t))
	b.Set(udpSet(t))
	gone := b.Set(goneSet(t))
	steer(b, b.BaseChain(t, "vip-out", nft.OutputNAT), t, w.subnets)
	b.Reject(b.BaseChain(t, "gone-out", nft.Output), nft.In(gone), nft.HostUnreachable)
	changeVIPs(b, t, &taskRules{}, w)
	changeGone(b, t, nil, w.gone)
	changeOpenPorts(b, t, &taskRules{}, w)
	if f == nft.IP4 && hook {
		b.DeleteTable(nft.Netdev, taskTable)
	}
	installIngress(b, t, w.ingress, hook)
}

// changeTask updates the rules of a family.
func changeTask(b *nft.Batch, f nft.Family, was, w *taskRules, hook bool) {
	t := nft.TableOf(f, taskTable)
	if was.ingress != w.ingress {
		removeIngress(b, t, was.ingress, hook)
		installIngress(b, t, w.ingress, hook)
	}
	if !slices.Equal(was.subnets, w.subnets) {
		steer(b, b.EmptyChain(t, "vip-out"), t, w.subnets)
	}
	changeVIPs(b, t, was, w)
	changeGone(b, t, was.gone, w.gone)
	changeOpenPorts(b, t, was, w)
}

// changeVIPs updates the chains of virtual IPs. Each has one that selects the backend, so that a change of a
// service's tasks affects no other service.
func changeVIPs(b *nft.Batch, t *nft.Table, was, w *taskRules) {
	vips := vipMap(t)
	name := func(x *target) string { return "vip-" + strings.ReplaceAll(x.svc.VIP.String(), ":", "_") }
	element := func(x *target) nft.Element { return nft.Chain(x.svc.VIP.AsSlice(), name(x)) }
	// Remove first, since an address may move to another service.
	for _, id := range slices.Sorted(maps.Keys(was.vips)) {
		if old, now := was.vips[id], w.vips[id]; t.Matches(old.svc.VIP) && (now == nil || now.svc.VIP != old.svc.VIP) {
			b.Del(vips, element(old))
			b.DeleteChain(t, name(old))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.vips)) {
		old, now := was.vips[id], w.vips[id]
		fresh := old == nil || old.svc.VIP != now.svc.VIP
		if !t.Matches(now.svc.VIP) || !fresh && old.sameBackends(now) {
			continue
		}
		b.Balance(b.EmptyChain(t, name(now)), now.weightedBackends(), 0, now.svc.BySource)
		if fresh {
			b.Add(vips, element(now))
		}
	}
}

func changeGone(b *nft.Batch, t *nft.Table, was, now map[netip.Addr]bool) {
	for a := range was {
		if !now[a] && t.Matches(a) {
			b.Del(goneSet(t), nft.Element{Key: a.AsSlice()})
		}
	}
	for a := range now {
		if !was[a] && t.Matches(a) {
			b.Add(goneSet(t), nft.Element{Key: a.AsSlice()})
		}
	}
}

// installIngress adds rules that save the MAC address of the node that a client has contacted in the
// connection's mark, and send replies back to that node. Therefore the task sees the client's address, and
// the number of rules does not depend on the number of nodes.
func installIngress(b *nft.Batch, t *nft.Table, in ingressRules, hook bool) {
	if !slices.Contains(in.families(), nft.Family(t.Family)) {
		return
	}
	// For every packet, since a client's path may change.
	b.Rule(b.BaseChain(t, "ingress-in", nft.Prerouting), nft.Iif(in.ifName), nft.OriginalDirection(), nft.KeepNeighbour())
	b.Rule(b.BaseChain(t, "ingress-out", nft.OutputRoute), nft.ReplyDirection(), nft.TakeMark())
	if t.Matches(in.six.Addr()) { // t is the IPv6 table
		// The only IPv6 default route is for replies, so reject new connections.
		only := b.BaseChain(t, "ingress-only", nft.Output)
		for _, p := range []netip.Prefix{in.six, netip.MustParsePrefix("ff00::/8"), netip.MustParsePrefix("fe80::/10")} {
			b.Rule(only, nft.Within(nft.Dest, p), nft.Accept())
		}
		b.Reject(only, nft.Rule(nft.Oif(in.ifName), nft.OriginalDirection()), nft.HostUnreachable)
		return
	}
	if in.needsSNAT() {
		b.Rule(b.BaseChain(t, "ingress-post", nft.PostroutingNAT),
			nft.Oif(in.gateway.IfName), nft.Is(nft.Source, in.addr), nft.SNAT(in.gateway.Addr))
	}
	if !hook {
		return // see returnByMark
	}
	// The family netdev has one table for IPv4 and IPv6.
	b.Rule(b.BaseChain(b.EnsureTable(nft.Netdev, taskTable), "ingress-egress", nft.Egress(in.ifName)), nft.ToNeighbour())
}

// families returns the address families of the task's clients.
func (in ingressRules) families() []nft.Family {
	switch {
	case in.ifName == "":
		return nil
	case in.six.IsValid():
		return families
	}
	return families[:1]
}

// needsSNAT reports whether packets need SNAT to the task's address on the gateway bridge.
func (in ingressRules) needsSNAT() bool { return in.gateway.IfName != "" && in.gateway.Addr.Is4() }

func removeIngress(b *nft.Batch, t *nft.Table, in ingressRules, hook bool) {
	f := nft.Family(t.Family)
	if !slices.Contains(in.families(), f) {
		return
	}
	b.DeleteChain(t, "ingress-in")
	b.DeleteChain(t, "ingress-out")
	b.DeleteTable(f, waysTable)
	if f == nft.IP6 {
		b.DeleteTable(f, ipv4RelayTable)
		b.DeleteChain(t, "ingress-only")
		return
	}
	if in.needsSNAT() {
		b.DeleteChain(t, "ingress-post")
	}
	if hook {
		b.DeleteTable(nft.Netdev, taskTable)
	}
}

// clearSandbox removes skep's tables from a namespace that is in no network any more.
func (o *Overlay) clearSandbox(ctx context.Context, sb *sandbox) error {
	if err := sb.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer sb.ioLock.Unlock()
	o.mu.Lock()
	used := len(sb.att) > 0
	o.mu.Unlock()
	if used {
		return nil
	}
	if err := sb.dropTables(); err != nil {
		return fmt.Errorf("namespace %s: %w", sb.path, err)
	}
	o.forgetSandbox(sb)
	return nil
}

func (sb *sandbox) dropTables() error {
	defer sb.disconnect()
	exists, err := sb.dial()
	if err != nil || !exists {
		return err
	}
	six := sb.wire.nft.Has(nft.IP6, taskTable)
	b := sb.wire.nft.Batch()
	if six {
		b.DeleteTable(nft.IP6, ipv4RelayTable)
	}
	for _, table := range []string{taskTable, waysTable, sb.wire.zones} {
		b.DeleteTable(nft.IP4, table)
		if six {
			b.DeleteTable(nft.IP6, table)
		}
	}
	if sb.hook {
		b.DeleteTable(nft.Netdev, taskTable)
	}
	return b.Commit()
}

func (o *Overlay) forgetSandbox(sb *sandbox) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(sb.att) == 0 && o.sandboxes[sb.path] == sb {
		delete(o.sandboxes, sb.path)
	}
}

// checkSandboxes marks networks as dirty if the rules of one of their containers were removed.
func (o *Overlay) checkSandboxes(ctx context.Context) {
	o.mu.Lock()
	all := map[string]bool{}
	for id := range o.views {
		all[id] = true
	}
	o.mu.Unlock()
	for _, sb := range o.sandboxesOf(all) {
		if ctx.Err() != nil {
			return
		}
		if sb.complete(ctx) {
			continue
		}
		o.log.Warn("rules in a container are gone, making them again", "namespace", sb.path)
		o.mu.Lock()
		for id := range sb.att {
			o.dirty[id] = true
		}
		o.mu.Unlock()
	}
}

// complete returns false only if rules that this process wrote are missing from the namespace. If the container has
// ended, it returns true and closes the netfilter connection, which would keep the namespace alive.
func (sb *sandbox) complete(ctx context.Context) bool {
	if sb.ioLock.LockContext(ctx) != nil {
		return true
	}
	defer sb.ioLock.Unlock()
	ns, id, err := namespace.Open(sb.path)
	namespace.Close(ns)
	if err != nil || id != sb.id {
		sb.disconnect()
		return true
	}
	if sb.have == nil || sb.wire == nil || sb.wire.nft.Rules(nft.IP4, taskTable, "vip-out") > 0 {
		return true
	}
	sb.disconnect()
	return false
}
