package ipsec

import (
	"bytes"
	"crypto/ecdh"
	"crypto/rand"
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func generations(ids ...uint32) (all []cluster.DataKey) {
	for _, id := range ids {
		all = append(all, cluster.DataKey{ID: id, Key: bytes.Repeat([]byte{byte(id)}, 32)})
	}
	return all
}

// host is a peer with its private key.
type host struct {
	Peer
	own *ecdh.PrivateKey
}

func newHost(t *testing.T, addr string) host {
	own, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return host{Peer{netip.MustParseAddr(addr), [32]byte(own.PublicKey().Bytes())}, own}
}

func (h host) plan(t *testing.T, keys []cluster.DataKey, peers ...host) map[state]stateKey {
	t.Helper()
	var all []Peer
	for _, p := range peers {
		all = append(all, p.Peer)
	}
	got, err := plan(h.Addr, h.own, all, keys)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// TestPlan: the receiver of a host's packets can decrypt them, also while one of the two has a newer swarm
// key than the other. No other host can.
func TestPlan(t *testing.T) {
	for _, at := range [][3]string{{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, {"fd00::1", "fd00::2", "fd00::3"}} {
		a, b, c := newHost(t, at[0]), newHost(t, at[1]), newHost(t, at[2])
		late, early := generations(1, 2, 3), generations(2, 3, 4)
		for _, keys := range [][2][]cluster.DataKey{{late, late}, {late, early}, {early, late}, {late[:1], late[:1]}, {late[:1], late[:2]}, {late[:2], late[:1]}} {
			said, heard, others := 0, b.plan(t, keys[1], a, c), c.plan(t, keys[1], a, b)
			for s, by := range a.plan(t, keys[0], b, c) {
				if s.src != a.Addr {
					continue
				}
				said++
				if s.dst == b.Addr && heard[s] != by {
					t.Errorf("with key generations %v, %v: the receiver has no matching state for %v", ids(keys[0]), ids(keys[1]), s)
				}
				for _, other := range others {
					if s.dst == b.Addr && other == by {
						t.Errorf("%v shares its key with another host", s)
					}
				}
			}
			if said != 2 {
				t.Errorf("%d states to send by, for two peers", said)
			}
		}
	}
}

func ids(keys []cluster.DataKey) (all []uint32) {
	for _, k := range keys {
		all = append(all, k.ID)
	}
	return all
}

// TestKeysAreNeverReused: each key encrypts in one direction, and a host gets new keys after a reboot or a
// change of its address.
func TestKeysAreNeverReused(t *testing.T) {
	a, b := newHost(t, "10.0.0.1"), newHost(t, "10.0.0.2")
	booted, moved := newHost(t, "10.0.0.1"), a
	moved.Addr = netip.MustParseAddr("10.0.0.9")
	seen := map[stateKey]state{}
	for _, h := range []host{a, booted, moved} {
		for s, by := range h.plan(t, generations(1, 2, 3), b) {
			if was, again := seen[by]; again {
				t.Errorf("%v and %v share a key", was, s)
			}
			seen[by] = s
			if s.spi < 256 {
				t.Errorf("%v has a reserved SPI", s)
			}
		}
	}
	if len(seen) != 3*4 {
		t.Errorf("%d states", len(seen))
	}
}

// TestInvalidPeerKey: a peer with an invalid key does not affect the other peers.
func TestInvalidPeerKey(t *testing.T) {
	a, b, evil := newHost(t, "10.0.0.1"), newHost(t, "10.0.0.2"), host{Peer: Peer{Addr: netip.MustParseAddr("10.0.0.3")}}
	if got := a.plan(t, generations(1, 2, 3), evil, b); len(got) != 4 {
		t.Errorf("%d states", len(got))
	}
}
