package underlay

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// someHosts returns a random mix of reachable relays, other reachable hosts, and unreachable hosts.
func someHosts(r *rand.Rand) (hosts, map[netip.Addr]wgtypes.Key) {
	all, keys := hosts{}, map[netip.Addr]wgtypes.Key{}
	for i := range 2 + r.IntN(12) {
		node := fmt.Sprint("node", i)
		h := nodeapi.Host{Addr: cluster.TunnelAddr("c", node)}
		key := wgtypes.Key{byte(i + 1)}
		h.Key, keys[h.Addr] = key.String(), key
		if r.IntN(2) == 0 {
			h.Endpoint = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 2377)
			h.Relay = r.IntN(2) == 0
		}
		all[node] = h
	}
	return all, keys
}

// TestAllHostsReachEachOther: a packet arrives directly or through one relay, and each hop accepts it,
// because the route to its source points to the peer that it came from. Two unreachable hosts need a relay.
func TestAllHostsReachEachOther(t *testing.T) {
	for seed := range uint64(100) {
		all, keys := someHosts(rand.New(rand.NewPCG(seed, 1)))
		relays := slices.ContainsFunc(slices.Collect(maps.Values(all)), func(h nodeapi.Host) bool { return h.Relay })
		at := map[wgtypes.Key]netip.Addr{}
		for a, k := range keys {
			at[k] = a
		}
		// next returns the next hop from one host to another.
		next := func(from, to netip.Addr) (netip.Addr, bool) {
			var found []netip.Addr
			for key, p := range all.peers(from) {
				if slices.Contains(p.Addrs, to) {
					found = append(found, at[key])
				}
			}
			if len(found) > 1 {
				t.Fatalf("seed %d: %s has %d routes to %s, want at most one", seed, from, len(found), to)
			}
			return append(found, netip.Addr{})[0], len(found) == 1
		}
		for _, a := range all {
			for _, b := range all {
				if a.Addr == b.Addr {
					continue
				}
				hidden := !a.Endpoint.IsValid() && !b.Endpoint.IsValid()
				via, any := next(a.Addr, b.Addr)
				if any == (hidden && !relays) {
					t.Fatalf("seed %d: %v reaches %v: %v", seed, a, b, any)
				}
				if !any {
					continue
				}
				if back, _ := next(b.Addr, a.Addr); hidden && back != via || !hidden && (back != a.Addr || via != b.Addr) {
					t.Fatalf("seed %d: %v to %v goes by %s and back by %s", seed, a, b, via, back)
				}
				if hidden {
					if last, _ := next(via, b.Addr); last != b.Addr || !all.relays(via) {
						t.Fatalf("seed %d: the relay %s forwards packets for %s to %s", seed, via, b.Addr, last)
					}
				}
			}
		}
	}
}

// TestPeerDiffConverges: whatever peers a device had, the changes from diffPeers give it the wanted ones, and
// each address belongs to one peer at any moment.
func TestPeerDiffConverges(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 2))
		self := cluster.TunnelAddr("c", "node0")
		a, _ := someHosts(r)
		b, _ := someHosts(r)
		was, want := a.peers(self), b.peers(self)
		holder := map[string]wgtypes.Key{}
		for k, p := range was {
			for _, addr := range p.Addrs {
				holder[addr.String()] = k
			}
		}
		for _, c := range diffPeers(was, want) {
			for addr, k := range holder {
				if k == c.PublicKey && (c.Remove || c.ReplaceAllowedIPs) {
					delete(holder, addr)
				}
			}
			for _, n := range c.AllowedIPs {
				holder[n.IP.String()] = c.PublicKey // WireGuard takes it from the previous peer
			}
		}
		n := 0
		for k, p := range want {
			for _, addr := range p.Addrs {
				if n++; holder[addr.String()] != k {
					t.Fatalf("seed %d: %s belongs to peer %s, want %s", seed, addr, holder[addr.String()], k)
				}
			}
		}
		if n != len(holder) {
			t.Fatalf("seed %d: the device knows %d addresses, it should know %d", seed, len(holder), n)
		}
		if more := diffPeers(want, want); len(more) > 0 {
			t.Fatalf("seed %d: diff of identical peers = %v, want none", seed, more)
		}
	}
}
