package overlay

import (
	"bytes"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/ipsec"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// An encrypted network has two ways to another host. If both kernels have ESP, they encrypt the
// packets of VXLAN (package ipsec). These use a port of their own, so that unencrypted packets can be
// recognised. All other hosts are reached by a second VXLAN device, through WireGuard (tunnel.go).

// dataPort returns the swarm's port for unencrypted VXLAN, to which a node adds its offset.
func dataPort(n *nodeapi.WantedNetwork) uint16 {
	if n.Port == 0 {
		return cluster.DefaultDataPort
	}
	return uint16(n.Port)
}

// Each node has two more ports, which follow from the one for unencrypted VXLAN: that of
// WireGuard, and that of VXLAN encrypted by the kernel. RDMA often uses the ports between them.
const (
	tunnelDistance = 1
	espDistance    = 4
)

func tunnelPort(node netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(node.Addr(), node.Port()+tunnelDistance)
}

func espPort(node netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(node.Addr(), node.Port()+espDistance)
}

// hostESP has the kernel encrypt the VXLAN packets of encrypted networks to hosts whose kernels
// have ESP too. Callers of follow and remove hold Overlay.ioLock.
type hostESP struct {
	cfg       Config
	wire      *wire  // to the host's netfilter
	table     string // of the rules that drop unencrypted packets
	ipsec     *ipsec.Host
	supported func() bool         // whether the kernel accepts these rules; it is tried once
	current   atomic.Pointer[esp] // what IPsec was set to last
}

func newHostESP(ns netns.NsHandle, cfg Config, wire *wire) *hostESP {
	h := &hostESP{cfg: cfg, wire: wire, table: firewall.ESPTable + cfg.Suffix, ipsec: ipsec.New(ns, cfg.Dir, cfg.Suffix)}
	h.supported = sync.OnceValue(func() bool { return canGuard(ns, h.table+"-try") })
	h.current.Store(&esp{})
	return h
}

// carries reports whether the kernel encrypts VXLAN packets of a network.
func (h *hostESP) carries(v *view) bool { return v.net.Encrypted && h.current.Load().on }

// reaches reports whether the kernel encrypts packets to a node.
func (h *hostESP) reaches(node netip.AddrPort) bool { return h.current.Load().to[node] }

// needsTunnel reports whether a network is encrypted and has a node that IPsec does not reach.
func (h *hostESP) needsTunnel(v *view) bool {
	if !v.net.Encrypted || !v.self.addr.IsValid() {
		return false
	}
	for node := range v.nodes {
		if !h.reaches(node) {
			return true
		}
	}
	return false
}

// esp is a state of the host's IPsec. It is immutable.
type esp struct {
	on    bool           // the kernel has ESP, and drops unencrypted packets
	self  netip.AddrPort // zero: there is no encrypted network
	own   []byte         // the key of this host that other hosts have
	peers []ipsec.Peer
	keys  []cluster.DataKey
	to    map[netip.AddrPort]bool // the nodes that it sends to, by where they receive unencrypted VXLAN
}

// ESP returns the key by which other hosts' kernels encrypt for this one's. It is nil if the
// kernel lacks ESP or the rules that drop unencrypted packets. IPsec tells hosts apart by their
// addresses, so of the nodes that share a network namespace only the one with port offset 0 uses it. The offset is
// chosen with the node's first network, and until then the key is nil.
func (o *Overlay) ESP() []byte {
	if !o.place.chosen() || o.PortOffset() != 0 {
		return nil
	}
	return o.esp.key()
}

func (h *hostESP) key() []byte {
	if h.cfg.NoRules || !h.supported() {
		return nil
	}
	key, err := h.ipsec.Key(h.cfg.DataAddr())
	if err != nil {
		h.cfg.Log.Warn("IPsec is unavailable", "err", err)
	}
	return key
}

// wantedESP derives what IPsec has to do from the views.
func wantedESP(views map[string]*view) *esp {
	e := &esp{to: map[netip.AddrPort]bool{}}
	all := map[netip.Addr]ipsec.Peer{}
	for _, v := range views {
		if !v.net.Encrypted || !v.self.addr.IsValid() {
			continue
		}
		e.self, e.own = espPort(v.own()), v.net.ESP
		if keys := v.net.HostKeys; len(keys) > 0 && (len(e.keys) == 0 || keys[len(keys)-1].ID > e.keys[len(e.keys)-1].ID) {
			e.keys = keys
		}
		for _, p := range v.peers {
			at := v.at(p.DataAddr, p.PortOffset)
			// A peer needs an X25519 public key and another address than this host's: IPsec tells hosts apart by address.
			if len(p.ESP) == 32 && v.reaches(p.NodeID, at) && p.DataAddr != v.self.addr {
				all[p.DataAddr], e.to[at] = ipsec.Peer{Addr: p.DataAddr, Key: [32]byte(p.ESP)}, true
			}
		}
	}
	e.peers = slices.SortedFunc(maps.Values(all), func(a, b ipsec.Peer) int { return a.Addr.Compare(b.Addr) })
	return e
}

func (e *esp) same(f *esp) bool {
	return e.self == f.self && bytes.Equal(e.own, f.own) && slices.Equal(e.peers, f.peers) &&
		slices.EqualFunc(e.keys, f.keys, func(a, b cluster.DataKey) bool { return a.ID == b.ID })
}

// followESP updates the host's IPsec. If nodes are now reached in another way, encrypted networks are
// dirty. With recheck, the kernel is checked even if nothing has changed.
func (o *Overlay) followESP(views map[string]*view, recheck bool) error {
	was := o.esp.current.Load()
	err := o.esp.follow(wantedESP(views), o.ESP, recheck)
	if current := o.esp.current.Load(); current.on != was.on || !maps.Equal(current.to, was.to) {
		for id, v := range views {
			if v.net.Encrypted {
				o.dirty[id] = true
			}
		}
	}
	return err
}

// follow updates the host's IPsec. ownKey returns the key of this host. With recheck, the kernel is checked
// even if want has not changed.
func (h *hostESP) follow(want *esp, ownKey func() []byte, recheck bool) error {
	// There is nothing to do without an encrypted network, without a change, or if this host cannot use ESP.
	if !want.self.IsValid() || !recheck && want.same(h.current.Load()) || ownKey() == nil {
		return nil
	}
	if err := errors.Join(h.ipsec.Guard(want.self), h.guard(want.self)); err != nil {
		return err
	}
	err := h.ipsec.Set(want.self.Addr(), want.peers, want.keys)
	want.on = true
	// No node is reached by IPsec without the swarm's keys, or while other hosts have an outdated key of this one.
	if len(want.keys) == 0 || !bytes.Equal(want.own, ownKey()) { // Set may have made a new key
		want.to = nil
	}
	if err != nil {
		want.peers = nil // the next call then sees a change, and tries again
	}
	h.current.Store(want)
	return err
}

// guard adds rules that drop unencrypted packets at the port of encrypted VXLAN. IPsec's policies
// do that too, but other IPsec programs flush them.
func (h *hostESP) guard(self netip.AddrPort) error {
	b := h.wire.nft.Batch()
	t := b.RecreateTable(nft.FamilyOf(self.Addr()), h.table)
	port := nft.Rule(nft.Transport(unix.IPPROTO_UDP), nft.ToPort(self.Port()))
	b.Rule(b.BaseChain(t, "in", nft.Input), port, nft.CameInClear(), nft.Drop())
	b.Rule(b.BaseChain(t, "out", nft.Output), port, nft.FromPort(self.Port()), nft.LeavesInClear(), nft.Drop())
	return b.Commit()
}

// canGuard reports whether the kernel accepts the rules of guard. It tries them in a temporary table.
func canGuard(ns netns.NsHandle, table string) bool {
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	t := b.RecreateTable(nft.IP4, table)
	b.Rule(b.Chain(t, "try"), nft.CameInClear(), nft.LeavesInClear(), nft.Drop())
	b.DeleteTable(nft.IP4, table)
	return b.Commit() == nil
}

// flushed reports whether another program removed the rules or IPsec's policies.
func (h *hostESP) flushed() bool {
	now := h.current.Load()
	return now.on && (!h.wire.nft.Has(nft.FamilyOf(now.self.Addr()), h.table) || h.ipsec.Emptied())
}

// remove removes all that follow made, also in an earlier process.
func (h *hostESP) remove() error {
	err := h.ipsec.Clear()
	b := h.wire.nft.Batch()
	for _, f := range families {
		if h.wire.nft.Has(f, h.table) {
			b.DeleteTable(f, h.table)
		}
	}
	h.current.Store(&esp{})
	return errors.Join(err, b.Commit())
}
