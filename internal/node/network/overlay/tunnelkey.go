package overlay

import (
	"crypto/ecdh"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/limit/keylock"
)

// tunnelKey is the node's private key for WireGuard. It is kept in a file until the host boots, so that other
// nodes need not learn a new one when the daemon restarts. Its methods may be called from several goroutines.
type tunnelKey struct {
	file   string
	ioLock keylock.Mutex    // guards the file and key
	key    *ecdh.PrivateKey // nil if it is not loaded
}

// get returns the key, which it creates if there is none.
func (k *tunnelKey) get() (*ecdh.PrivateKey, error) {
	k.ioLock.Lock()
	defer k.ioLock.Unlock()
	if k.key != nil {
		return k.key, nil
	}
	if b, err := os.ReadFile(k.file); err == nil {
		if k.key, err = ecdh.X25519().NewPrivateKey(b); err == nil {
			return k.key, nil
		}
	}
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(k.file), 0o700)
	}
	if err == nil {
		err = atomicfile.WriteFile(k.file, key.Bytes())
	}
	if err != nil {
		return nil, fmt.Errorf("this node's private key: %w", err)
	}
	k.key = key
	return key, nil
}

// remove deletes the key, when the node leaves the swarm.
func (k *tunnelKey) remove() error {
	k.ioLock.Lock()
	defer k.ioLock.Unlock()
	k.key = nil
	return ignoreMissing(os.Remove(k.file))
}

// WireGuardKey returns the public key by which other nodes encrypt for this one if IPsec is unavailable. It is
// nil if the private key cannot be stored.
func (o *Overlay) WireGuardKey() []byte {
	key, err := o.tunnel.key.get()
	if err != nil {
		o.log.Warn("encrypted networks cannot use WireGuard", "err", err)
		return nil
	}
	return key.PublicKey().Bytes()
}
