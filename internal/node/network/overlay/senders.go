package overlay

import (
	"errors"
	"maps"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

// A VXLAN packet carries no proof of its sender: every host, and every container that
// reaches this one, could send into the swarm's networks. The host's packet filter therefore
// accepts the packets of a network only from the hosts that take part in it, and not from
// a container that uses the address of such a host. The same rules keep this host from
// forwarding a container's packets to another host, which would see them come from here.
// VXLAN networks of other programs are not filtered.
//
// Nodes that share a network namespace have a table and UDP ports each. What one sends to the
// other does not leave the kernel's VXLAN driver.
//
// Each address family has its own rules. Those for IPv6 also filter what comes out of the WireGuard tunnel,
// which all encrypted networks share.

// senders are the hosts from which a host accepts VXLAN packets.
type senders struct {
	tunnel string                         // name of the WireGuard interface; "" if no network uses it
	own    []uint16                       // UDP ports of this node: for unencrypted packets, and for those that the kernel encrypts
	others []uint16                       // ports that only other nodes have
	hosts  map[uint32]map[netip.Addr]bool // by VNI
}

// senderRules are the rules of the host's packet filter for senders. They belong to the holder of
// Overlay.ioLock.
type senderRules struct {
	cfg       Config
	family    nft.Family
	wire      *wire    // to the host's netfilter
	table     string   // of the rules
	have      *senders // as the kernel has them; nil: not known
	noIifKind bool     // the kernel cannot tell kinds of interfaces; see nft.SpoofedByBridge
}

// followSenders updates the rules of both families; see senderRules.follow.
func (o *Overlay) followSenders(views map[string]*view, drop bool) (err error) {
	for _, r := range o.senders {
		err = errors.Join(err, r.follow(o.wantedSenders(views, r.family), o.complete, drop))
	}
	return err
}

// wantedSenders derives the senders of a family from the views.
func (o *Overlay) wantedSenders(views map[string]*view, family nft.Family) *senders {
	w := &senders{hosts: map[uint32]map[netip.Addr]bool{}}
	others := map[uint16]bool{}
	for _, v := range views {
		direct, tunnelled := nft.FamilyOf(v.self.addr) == family, family == nft.IP6 && o.esp.needsTunnel(v)
		if !v.self.addr.IsValid() || checkBuildable(v) != nil || !direct && !tunnelled {
			continue
		}
		w.own = []uint16{v.own().Port(), espPort(v.own()).Port()}
		hosts := map[netip.Addr]bool{}
		if direct {
			for node := range v.nodes {
				hosts[node.Addr()] = true
				others[node.Port()], others[espPort(node).Port()] = true, true
			}
		}
		if tunnelled {
			w.tunnel = o.place.get().tunnel()
			for _, p := range v.peers {
				hosts[tunnelAddr(p.NodeID)] = true
			}
		}
		w.hosts[v.net.VNI] = hosts
	}
	for _, port := range slices.Sorted(maps.Keys(others)) {
		if !slices.Contains(w.own, port) {
			w.others = append(w.others, port)
		}
	}
	return w
}

// sameBase reports whether the rules for s are those for w, apart from the elements of sets.
func (s *senders) sameBase(w *senders) bool {
	return s != nil && s.tunnel == w.tunnel && slices.Equal(s.own, w.own) && slices.Equal(s.others, w.others)
}

// with returns s with the hosts of w added.
func (s *senders) with(w *senders) *senders {
	all := &senders{tunnel: s.tunnel, own: s.own, others: s.others, hosts: maps.Clone(s.hosts)}
	for vni, added := range w.hosts {
		hosts := maps.Clone(added)
		maps.Copy(hosts, s.hosts[vni])
		all.hosts[vni] = hosts
	}
	return all
}

// follow updates the rules. Unless drop is set, hosts that have left a network are still
// accepted: they are dropped when nothing is sent to them any more. Until the wanted state is
// complete, the rules of an earlier process stay.
func (r *senderRules) follow(want *senders, complete, drop bool) error {
	if r.cfg.NoRules || !complete {
		return nil
	}
	was := r.have
	if len(want.hosts) == 0 {
		if !drop || was != nil && len(was.hosts) == 0 {
			return nil // the rules must not be removed yet, or are known to be gone
		}
		return r.remove()
	}
	same, next := was.sameBase(want), want
	if same && !drop {
		next = want.with(was)
	}
	if same && maps.EqualFunc(was.hosts, next.hosts, maps.Equal) {
		return nil
	}
	b := r.wire.nft.Batch()
	if !same {
		installSenders(b, b.RecreateTable(r.family, r.table), next, !r.noIifKind)
		was = &senders{}
	}
	changeSenders(b, nft.TableOf(r.family, r.table), was, next)
	r.have = nil // unknown if the transaction fails
	if err := b.Commit(); err != nil {
		if same || r.noIifKind {
			return err
		}
		// The kernel may lack the expression of the anti-spoofing rule: try again without it.
		r.noIifKind = true
		r.cfg.Log.Warn("containers with NET_ADMIN may send into overlay networks: this kernel cannot tell by what kind of interface packets come", "err", err)
		return r.follow(want, complete, drop)
	}
	r.have = next
	return nil
}

// senderSets are the VNIs of the swarm's networks, and the hosts that each is accepted from.
func senderSets(t *nft.Table) (networks, hosts *nft.Set) {
	return t.Set("networks", nft.VNI), t.Set("hosts", nft.VNI, nft.Source)
}

// installSenders fills an empty table. antiSpoofing adds the rules against containers that use a host's
// address.
func installSenders(b *nft.Batch, t *nft.Table, s *senders, antiSpoofing bool) {
	networks, hosts := senderSets(t)
	b.Set(networks)
	b.Set(hosts)
	check := b.Chain(t, "vxlan")
	b.Rule(check, nft.In(networks), nft.NotIn(hosts), nft.Drop())
	if antiSpoofing {
		b.Rule(check, nft.In(networks), nft.SpoofedByBridge(), nft.Drop())
	}
	in := b.BaseChain(t, "in", nft.Prerouting)
	if s.tunnel != "" { // other firewalls accept every packet from the tunnel, so drop all but VXLAN here
		only := b.Chain(t, "tunnel")
		b.Rule(only, nft.VXLAN(s.own[0]), nft.Jump(check.Name))
		b.Rule(only, nft.VXLAN(s.own[0]), nft.Accept())
		b.Rule(only, nft.Drop())
		b.Rule(in, nft.Iif(s.tunnel), nft.Jump(only.Name))
	}
	for _, port := range s.own { // this hook sees packets for this host and those that it forwards
		b.Rule(in, nft.VXLAN(port), nft.Jump(check.Name))
	}
	for _, port := range s.others { // only forwarded packets: another swarm's node on this host may use these ports
		b.Rule(in, nft.VXLAN(port), nft.NotToHost(), nft.Jump(check.Name))
	}
}

func changeSenders(b *nft.Batch, t *nft.Table, was, now *senders) {
	networks, hosts := senderSets(t)
	each := func(a, b map[uint32]map[netip.Addr]bool, do func(*nft.Set, ...nft.Element)) {
		for vni, in := range a {
			if b[vni] == nil {
				do(networks, nft.Element{Key: nft.VNIKey(vni)})
			}
			for host := range in {
				if !b[vni][host] {
					do(hosts, nft.Element{Key: append(nft.VNIKey(vni), host.AsSlice()...)})
				}
			}
		}
	}
	each(was.hosts, now.hosts, b.Del)
	each(now.hosts, was.hosts, b.Add)
}

// flushed reports whether another program removed the rules.
func (r *senderRules) flushed() bool {
	return r.have != nil && len(r.have.hosts) > 0 && r.wire.nft.Rules(r.family, r.table, "in") <= 0
}

// remove removes the rules, also those of an earlier process.
func (r *senderRules) remove() error {
	r.have = nil
	b := r.wire.nft.Batch()
	if r.wire.nft.Has(r.family, r.table) {
		b.DeleteTable(r.family, r.table)
	}
	if err := b.Commit(); err != nil {
		return err
	}
	r.have = &senders{}
	return nil
}
