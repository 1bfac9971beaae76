package pki

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
)

// Identity has the certificate of this node, its key and the trusted root. They may be replaced at
// any time, so they must not be cached. All methods are safe for concurrent use.
type Identity struct {
	dir    string
	saving keylock.Mutex // held while files are written

	mu      sync.Mutex
	cert    *tls.Certificate
	peer    Peer
	chain   []*x509.Certificate // the node's certificate and cross-signed roots
	issuer  *x509.Certificate
	root    *Root
	lock    unlockkey.Key // see Lock
	changed chan struct{} // closed and replaced when the certificate changes

	peers peerCache
}

// NewIdentity returns an identity after checking the certificate against key and root. Replace and
// Save write it to dir. If dir is empty, it is only in memory.
func NewIdentity(dir string, root *Root, cert, key []byte) (*Identity, error) {
	return newIdentity(dir, root, cert, key, nil)
}

func newIdentity(dir string, root *Root, cert, key []byte, lock unlockkey.Key) (*Identity, error) {
	id := &Identity{dir: dir, saving: keylock.NewMutex(), lock: lock, changed: make(chan struct{})}
	if err := id.set(root, cert, key); err != nil {
		return nil, err
	}
	return id, nil
}

// set verifies and replaces the certificate, key and root in memory. It accepts an expired certificate, which a node
// needs to request a late renewal.
func (id *Identity) set(root *Root, cert, key []byte) error {
	chain, err := parseCerts(cert)
	if err != nil {
		return fmt.Errorf("node certificate: %w", err)
	}
	leaf := chain[0]
	peer, issuer, err := verify(chain, root, leaf.NotAfter)
	if err != nil {
		return fmt.Errorf("node certificate: %w", err)
	}
	f, err := parseKeys(key, id.Lock())
	if err != nil {
		return fmt.Errorf("node key: %w", err)
	}
	k, err := f.of(leaf)
	if err != nil {
		return fmt.Errorf("node key: %w", err)
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	if peer.Role != swarm.NodeRoleManager {
		id.lock = nil // a worker has no secrets of the swarm to protect
	}
	id.cert = &tls.Certificate{Certificate: handshakeChain(chain, root), PrivateKey: k, Leaf: leaf}
	id.peer, id.chain, id.issuer, id.root = peer, chain, issuer, root
	close(id.changed)
	id.changed = make(chan struct{})
	return nil
}

// handshakeChain returns the chain for handshakes. It includes the root, because a host that joins only
// knows its digest.
func handshakeChain(chain []*x509.Certificate, root *Root) (out [][]byte) {
	for _, c := range chain {
		out = append(out, c.Raw)
	}
	return append(out, root.cert.Raw)
}

// Trust replaces the trusted root by the one in PEM. The node's certificate must already be from
// the new root. Otherwise other nodes would refuse it.
func (id *Identity) Trust(root []byte) (changed bool, err error) {
	r, err := ParseRoot(root, nil)
	if err != nil {
		return false, err
	}
	id.saving.Lock()
	defer id.saving.Unlock()
	if r.Digest() == id.Root().Digest() {
		return false, nil
	}
	id.mu.Lock()
	chain, cert := id.chain, *id.cert
	id.mu.Unlock()
	_, issuer, err := verify(chain, r, chain[0].NotAfter)
	if err != nil {
		return false, fmt.Errorf("the swarm's new root: this node's certificate is not of it yet: %w", err)
	}
	if id.dir != "" {
		if err := atomicfile.Save(filepath.Join(id.dir, fileRoot), r.CertPEM()); err != nil {
			return false, err
		}
	}
	cert.Certificate = handshakeChain(chain, r)
	id.mu.Lock()
	defer id.mu.Unlock()
	id.root, id.issuer, id.cert = r, issuer, &cert
	return true, nil
}

// PeerOf returns the other end of a connection; see the function PeerOf.
func (id *Identity) PeerOf(cs tls.ConnectionState) (Peer, error) {
	return id.peers.peerOf(cs, id.Root(), time.Now())
}

// Issuer returns the certificate that signed this node's. It must not be changed.
func (id *Identity) Issuer() *x509.Certificate {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.issuer
}

// Peer returns this node's identity according to its certificate.
func (id *Identity) Peer() Peer {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.peer
}

// Root returns the trusted root.
func (id *Identity) Root() *Root {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.root
}

// Leaf returns this node's certificate. It must not be changed.
func (id *Identity) Leaf() *x509.Certificate {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.cert.Leaf
}

// Changed returns a channel that is closed when the certificate is replaced.
func (id *Identity) Changed() <-chan struct{} {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.changed
}

// Replace replaces certificate and key, first on disk. It refuses the certificate of another node.
func (id *Identity) Replace(cert, key []byte) error {
	id.saving.Lock()
	defer id.saving.Unlock()
	id.mu.Lock()
	root, old := id.root, id.peer
	id.mu.Unlock()
	next, err := newIdentity("", root, cert, key, id.Lock())
	if err != nil {
		return err
	}
	if p := next.Peer(); p.NodeID != old.NodeID || p.ClusterID != old.ClusterID {
		return errs.Invalidf("node certificate: it names node %s, this is node %s", p.NodeID, old.NodeID)
	}
	if id.dir != "" {
		if err := next.saveTo(id.dir, id); err != nil {
			return err
		}
	}
	return id.set(root, cert, key)
}

func (id *Identity) tlsCert() *tls.Certificate {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.cert
}

// Expired reports whether the certificate has expired at now.
func (id *Identity) Expired(now time.Time) bool { return now.After(id.Leaf().NotAfter) }
