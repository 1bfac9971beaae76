package underlay

import (
	"hash/fnv"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// keepalive is the interval of keepalive packets. They keep the NAT entries of hosts behind NAT, and other
// hosts learn their addresses from them.
const keepalive = 25 * time.Second

// hosts are the hosts of the underlay by node, including this one.
type hosts map[string]nodeapi.Host

// apply applies items and reports whether a host has changed.
func (h hosts) apply(complete bool, items []nodeapi.Item) (changed bool) {
	if complete {
		changed = len(h) > 0
		clear(h)
	}
	for _, it := range items {
		switch {
		case it.Kind != nodeapi.ItemHost:
			continue
		case it.Host == nil:
			delete(h, it.ID)
		default:
			h[it.ID] = *it.Host
		}
		changed = true
	}
	return changed
}

// Peer is the configuration of a device for another host.
type Peer struct {
	Endpoint netip.AddrPort // zero if WireGuard learns it from the peer's packets
	Addrs    []netip.Addr   // allowed IPs, sorted
}

// at finds the host that has an address in the tunnel.
func (h hosts) at(a netip.Addr) (nodeapi.Host, bool) {
	for _, o := range h {
		if o.Addr == a {
			return o, true
		}
	}
	return nodeapi.Host{}, false
}

// relays reports whether the host with this address relays packets between others.
func (h hosts) relays(self netip.Addr) bool {
	own, _ := h.at(self)
	return own.Relay
}

// peers returns the peers of the host with the address self. A peer may only send from its own address. Two
// hosts that are both behind NAT reach each other by a relay, whose peer entry then also allows the address of
// the other host. Both compute the same relay.
func (h hosts) peers(self netip.Addr) map[wgtypes.Key]Peer {
	own, _ := h.at(self)
	behindNAT := !own.Endpoint.IsValid()
	out := map[wgtypes.Key]Peer{}
	add := func(o nodeapi.Host, a netip.Addr) {
		key, err := wgtypes.ParseKey(o.Key)
		if err != nil {
			return // managers refuse such keys
		}
		out[key] = Peer{o.Endpoint, append(out[key].Addrs, a)}
	}
	for _, o := range h {
		if o.Addr == self {
			continue
		}
		via := o
		if behindNAT && !o.Endpoint.IsValid() {
			var found bool
			if via, found = h.relayBetween(self, o.Addr); !found {
				continue
			}
		}
		add(via, o.Addr)
	}
	for _, p := range out {
		slices.SortFunc(p.Addrs, netip.Addr.Compare)
	}
	return out
}

// relayBetween returns the relay of two hosts by rendezvous hashing, which spreads the pairs over all relays.
func (h hosts) relayBetween(a, b netip.Addr) (via nodeapi.Host, found bool) {
	if b.Less(a) {
		a, b = b, a
	}
	var best uint64
	for _, o := range h {
		if !o.Relay {
			continue
		}
		sum := fnv.New64a()
		for _, addr := range []netip.Addr{a, b, o.Addr} {
			sum.Write(addr.AsSlice())
		}
		if rank := sum.Sum64(); !found || rank > best {
			via, found, best = o, true, rank
		}
	}
	return via, found
}

// diffPeers returns the configuration that changes the peers of a device from has to want. It leaves out the
// endpoint of a peer unless it has changed, since WireGuard may have learned a newer one.
func diffPeers(has, want map[wgtypes.Key]Peer) (changes []wgtypes.PeerConfig) {
	order := func(a, b wgtypes.Key) int { return slices.Compare(a[:], b[:]) }
	for _, key := range slices.SortedFunc(maps.Keys(has), order) {
		if _, stays := want[key]; !stays {
			changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(want), order) {
		p := want[key]
		was, known := has[key]
		if known && was.Endpoint == p.Endpoint && slices.Equal(was.Addrs, p.Addrs) {
			continue
		}
		every := keepalive
		c := wgtypes.PeerConfig{PublicKey: key, ReplaceAllowedIPs: true, PersistentKeepaliveInterval: &every}
		if p.Endpoint.IsValid() && was.Endpoint != p.Endpoint {
			c.Endpoint = net.UDPAddrFromAddrPort(p.Endpoint)
		}
		for _, a := range p.Addrs {
			c.AllowedIPs = append(c.AllowedIPs, net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(128, 128)})
		}
		changes = append(changes, c)
	}
	return changes
}
