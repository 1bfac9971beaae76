package pki

import (
	"crypto"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
)

// File names of an identity, the same as Docker's.
const (
	fileCert = "swarm-node.crt"
	fileKey  = "swarm-node.key"
	fileRoot = "swarm-root-ca.crt"
)

// Load reads the identity in dir. It returns fs.ErrNotExist if there is none, and
// unlockkey.ErrLocked if key does not open it. damage is set if files were damaged and their
// copies were used.
func Load(dir string, key unlockkey.Key) (id *Identity, damage, err error) {
	var b [3][]byte
	isCert := func(b []byte) error { _, err := parseCerts(b); return err }
	isKey := func(b []byte) error { _, err := parseKeys(b, key); return err }
	for i, f := range []struct {
		name  string
		valid func([]byte) error
	}{{fileRoot, isCert}, {fileCert, isCert}, {fileKey, isKey}} {
		var fileDamage error
		if b[i], fileDamage, err = atomicfile.Load(filepath.Join(dir, f.name), f.valid); err != nil {
			return nil, damage, fmt.Errorf("certificates: %w", err)
		}
		damage = errors.Join(damage, fileDamage)
	}
	root, err := ParseRoot(b[0], nil)
	if err != nil {
		return nil, damage, err
	}
	id, err = newIdentity(dir, root, b[1], b[2], key)
	return id, damage, err
}

// Settle rewrites the key file if a crash has left it with a key that is not encrypted with the current unlock key, or
// that is encrypted although there is no unlock key.
func (id *Identity) Settle() error {
	b, _, err := atomicfile.Load(filepath.Join(id.dir, fileKey), func([]byte) error { return nil })
	if err != nil {
		return err
	}
	if f, err := parseKeys(b, id.Lock()); err != nil || f.consistent {
		return err
	}
	return id.Relock(id.Lock(), func() error { return nil })
}

// Save writes the identity to its directory. The key is encrypted with lock, unless lock is nil.
func (id *Identity) Save(lock unlockkey.Key) error {
	id.saving.Lock()
	defer id.saving.Unlock()
	id.mu.Lock()
	id.lock = lock
	id.mu.Unlock()
	return id.saveTo(id.dir, nil)
}

// saveTo writes key, root and certificate to dir. The key file is written first and also contains the key of old, which
// may be nil, so that after a crash between the writes the old certificate still has its key.
func (id *Identity) saveTo(dir string, old *Identity) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("certificates: %w", err)
	}
	keys, err := id.keyPEM(id.Lock())
	if err != nil {
		return err
	}
	if old != nil {
		k, err := old.keyPEM(old.Lock())
		if err != nil {
			return err
		}
		keys = append(keys, k...)
	}
	for _, f := range []struct {
		name string
		data []byte
	}{{fileKey, keys}, {fileRoot, id.Root().CertPEM()}, {fileCert, id.certsPEM()}} {
		if err := atomicfile.Save(filepath.Join(dir, f.name), f.data); err != nil {
			return fmt.Errorf("certificates: %w", err)
		}
	}
	return nil
}

// certsPEM returns the certificate of the node and the cross-signed ones that came with it.
func (id *Identity) certsPEM() (out []byte) {
	id.mu.Lock()
	defer id.mu.Unlock()
	for _, c := range id.chain {
		out = append(out, certPEM(c.Raw)...)
	}
	return out
}

// keyPEM returns the node's key, encrypted with each of the unlock keys.
func (id *Identity) keyPEM(locks ...unlockkey.Key) ([]byte, error) {
	var out []byte
	for _, key := range locks {
		k, err := sealedPEM(id.tlsCert().PrivateKey.(crypto.Signer), key)
		if err != nil {
			return nil, fmt.Errorf("node key: %w", err)
		}
		out = append(out, k...)
	}
	return out, nil
}

// Lock returns the unlock key that encrypts the node's key, or nil.
func (id *Identity) Lock() unlockkey.Key {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.lock
}

// Relock encrypts the node's key with another unlock key, or stores it unencrypted if key is nil.
// It calls whileBothWork while both unlock keys open the file.
func (id *Identity) Relock(key unlockkey.Key, whileBothWork func() error) error {
	id.saving.Lock()
	defer id.saving.Unlock()
	save := func(locks ...unlockkey.Key) error {
		b, err := id.keyPEM(locks...)
		if err != nil {
			return err
		}
		return atomicfile.Save(filepath.Join(id.dir, fileKey), b)
	}
	if err := save(key, id.Lock()); err != nil {
		return err
	}
	if err := whileBothWork(); err != nil {
		return err
	}
	if err := save(key); err != nil {
		return err
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	id.lock = key
	return nil
}
