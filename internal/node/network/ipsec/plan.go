// Package ipsec makes the kernel encrypt the VXLAN packets of encrypted networks with ESP in transport
// mode. It only changes IPsec states and policies with its own mark. Package overlay calls it.
package ipsec

import (
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// Peer is another host with ESP.
type Peer struct {
	Addr netip.Addr
	Key  [32]byte
}

// state identifies an IPsec state: one direction between two hosts with one generation of the swarm's key.
type state struct {
	src, dst netip.Addr
	spi      uint32
}

// stateKey is the key of a state: an AES-256 key and the GCM salt.
type stateKey [36]byte

// plan returns the states of a host. It receives with all keys of the swarm and sends with the second
// newest, which all hosts have. The key of a state is derived from the swarm's key and from the keys of
// both hosts, so that no third host can compute it. Hosts change their own key whenever sequence numbers
// start again.
func plan(self netip.Addr, own *ecdh.PrivateKey, peers []Peer, keys []cluster.DataKey) (map[state]stateKey, error) {
	all := map[state]stateKey{}
	for _, p := range peers {
		theirs, err := ecdh.X25519().NewPublicKey(p.Key[:])
		if err != nil {
			return nil, err
		}
		shared, err := own.ECDH(theirs)
		if err != nil {
			continue // skip the peer with the invalid key
		}
		mine := own.PublicKey().Bytes()
		for i, k := range keys {
			if err := add(all, p.Addr, self, shared, k.Key, p.Key[:], mine); err != nil {
				return nil, err
			}
			if i == max(0, len(keys)-2) { // the second newest key, or the only one
				if err := add(all, self, p.Addr, shared, k.Key, mine, p.Key[:]); err != nil {
					return nil, err
				}
			}
		}
	}
	return all, nil
}

// add derives the state for packets from src to dst and adds it to all. shared is the ECDH secret of the two hosts,
// generation a key of the swarm, and from and to are the public keys of src and dst.
func add(all map[state]stateKey, src, dst netip.Addr, shared, generation, from, to []byte) error {
	info := slices.Concat([]byte("skep esp "), from, src.AsSlice(), to, dst.AsSlice())
	derived, err := hkdf.Key(sha256.New, shared, generation, string(info), len(stateKey{})+4)
	if err != nil {
		return err
	}
	// SPIs below 256 are reserved (RFC 4303).
	spi := binary.BigEndian.Uint32(derived[len(stateKey{}):]) | 1<<8
	all[state{src, dst, spi}] = stateKey(derived)
	return nil
}
