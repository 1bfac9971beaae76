package pki

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"sync"
	"time"
)

// maxCachedPeers limits the number of cached peers.
const maxCachedPeers = 16 << 10

// peerCache caches verified certificate chains. They are verified twice for each connection, and again
// when a thousand nodes reconnect at once, which costs as much as the rest of a handshake. The
// zero value can be used.
type peerCache struct {
	mu   sync.Mutex
	root *Root // that verified them
	by   map[[sha256.Size]byte]cachedPeer
}

// cachedPeer is the result of verifying a certificate chain.
type cachedPeer struct {
	Peer
	until time.Time // earliest expiry in the chain
}

// peerOf is PeerOf with the cache.
func (s *peerCache) peerOf(cs tls.ConnectionState, root *Root, now time.Time) (Peer, error) {
	if len(cs.PeerCertificates) == 0 {
		return Peer{}, nil
	}
	sum := sumOf(cs.PeerCertificates)
	s.mu.Lock()
	if s.root != root {
		s.root, s.by = root, nil
	}
	v := s.by[sum]
	s.mu.Unlock()
	if now.Before(v.until) {
		return v.Peer, nil
	}
	p, err := PeerOf(cs, root, now)
	if err != nil || p.Expired {
		return p, err
	}
	v = cachedPeer{p, p.NotAfter}
	for _, c := range cs.PeerCertificates {
		if c.NotAfter.Before(v.until) {
			v.until = c.NotAfter
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.root == root {
		if s.by == nil || len(s.by) >= maxCachedPeers {
			s.by = map[[sha256.Size]byte]cachedPeer{}
		}
		s.by[sum] = v
	}
	return p, nil
}

func sumOf(chain []*x509.Certificate) (sum [sha256.Size]byte) {
	h := sha256.New()
	for _, c := range chain {
		h.Write(c.Raw) // DER includes the length
	}
	h.Sum(sum[:0])
	return sum
}
