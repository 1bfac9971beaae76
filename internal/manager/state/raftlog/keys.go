package raftlog

import (
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
)

const keySize = chacha20poly1305.KeySize

// Keys contains the data keys that encrypt the log and its snapshots. New data is encrypted with
// the newest key. Older keys are kept as long as data needs them. They are in one file, which is
// encrypted with the unlock key if the swarm has autolock. Safe for concurrent use.
type Keys struct {
	path string

	mu    sync.RWMutex // guards the fields below
	lock  unlockkey.Key
	since uint64    // see Lock
	keys  []dataKey // the oldest first, never empty
	aeads map[uint32]cipher.AEAD
}

type dataKey struct {
	id  uint32
	key []byte
}

// keysFile is the format of the file.
type keysFile struct {
	Version int       `json:"version"`
	Wrapped bool      `json:"wrapped"`
	Since   uint64    `json:"since,omitempty"`
	Keys    []fileKey `json:"keys"`
}

type fileKey struct {
	ID  uint32 `json:"id"`
	Key []byte `json:"key"` // nonce and encrypted key if the file is locked
}

// OpenKeys reads the keys at path, or creates the first one. It returns unlockkey.ErrLocked if key
// does not decrypt the file.
func OpenKeys(path string, key unlockkey.Key) (*Keys, error) {
	k := &Keys{path: path, lock: slices.Clone(key), aeads: map[uint32]cipher.AEAD{}}
	b, _, err := atomicfile.Load(path, func(b []byte) error { return json.Unmarshal(b, new(keysFile)) })
	if errors.Is(err, os.ErrNotExist) {
		if err := k.Rotate(); err != nil {
			return nil, err
		}
		return k, nil
	}
	if err != nil {
		return nil, err
	}
	if err := k.load(b); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return k, nil
}

func (k *Keys) load(b []byte) error {
	var f keysFile
	if err := json.Unmarshal(b, &f); err != nil {
		return err
	}
	if f.Version != 1 || len(f.Keys) == 0 {
		return errors.New("not a key file of this version")
	}
	k.since = f.Since
	if !f.Wrapped {
		k.lock = nil
	}
	for _, fk := range f.Keys {
		key := fk.Key
		if f.Wrapped {
			var err error
			if key, err = k.lock.Open(fk.Key, purpose(fk.ID)); err != nil {
				return err
			}
		}
		if err := k.add(dataKey{fk.ID, key}); err != nil {
			return err
		}
	}
	return nil
}

// purpose binds an encrypted key to its id.
func purpose(id uint32) []byte { return binary.BigEndian.AppendUint32(nil, id) }

func (k *Keys) add(d dataKey) error {
	a, err := chacha20poly1305.NewX(d.key)
	if err != nil {
		return err
	}
	k.keys = append(k.keys, d)
	k.aeads[d.id] = a
	return nil
}

// Rotate creates a new data key for data that is written from now on.
func (k *Keys) Rotate() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	d := dataKey{id: 1, key: make([]byte, keySize)}
	rand.Read(d.key)
	if n := len(k.keys); n > 0 {
		d.id = k.keys[n-1].id + 1
	}
	if err := k.save(append(slices.Clone(k.keys), d), k.lock, k.since); err != nil {
		return err
	}
	return k.add(d)
}

// Lock returns the key that locks the file, or nil, and the version of the cluster object that it
// is from. While a log is replayed, the cluster object may be older than that.
func (k *Keys) Lock() (key unlockkey.Key, since uint64) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.lock, k.since
}

// Relock encrypts the file with another unlock key. If key is nil, the file is not encrypted.
func (k *Keys) Relock(key unlockkey.Key, since uint64) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.save(k.keys, key, since); err != nil {
		return err
	}
	k.lock, k.since = slices.Clone(key), since
	return nil
}

// deleteUnused deletes all keys except the newest and those in used, and reports whether only the newest
// is left.
func (k *Keys) deleteUnused(used map[uint32]bool) (onlyNewest bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	newest := k.keys[len(k.keys)-1].id
	left := slices.DeleteFunc(slices.Clone(k.keys), func(d dataKey) bool { return d.id != newest && !used[d.id] })
	if len(left) == len(k.keys) {
		return len(left) == 1, nil
	}
	if err := k.save(left, k.lock, k.since); err != nil {
		return false, err
	}
	k.keys = left
	maps.DeleteFunc(k.aeads, func(id uint32, _ cipher.AEAD) bool { return id != newest && !used[id] })
	return len(left) == 1, nil
}

func (k *Keys) count() int {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return len(k.keys)
}

// save writes the file. It encrypts the keys with lock, unless that is nil.
func (k *Keys) save(keys []dataKey, lock unlockkey.Key, since uint64) error {
	f := keysFile{Version: 1, Wrapped: lock != nil, Since: since}
	for _, d := range keys {
		fk := fileKey{ID: d.id, Key: d.key}
		if lock != nil {
			var err error
			if fk.Key, err = lock.Seal(d.key, purpose(d.id)); err != nil {
				return err
			}
		}
		f.Keys = append(f.Keys, fk)
	}
	b, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return atomicfile.Save(k.path, b)
}

// newest returns the key that encrypts new data.
func (k *Keys) newest() (uint32, cipher.AEAD) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	id := k.keys[len(k.keys)-1].id
	return id, k.aeads[id]
}

func (k *Keys) aead(id uint32) (cipher.AEAD, error) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	a := k.aeads[id]
	if a == nil {
		return nil, fmt.Errorf("sealed with the unknown key %d", id)
	}
	return a, nil
}

// seal returns the key id, the nonce and the encrypted text. Random nonces of 24 bytes do not
// repeat, however long a key is used.
func (k *Keys) seal(plain, aad []byte) []byte {
	id, a := k.newest()
	out := make([]byte, 4+a.NonceSize(), 4+a.NonceSize()+len(plain)+a.Overhead())
	binary.BigEndian.PutUint32(out, id)
	rand.Read(out[4:])
	return a.Seal(out, out[4:], plain, aad)
}

func (k *Keys) open(sealed, aad []byte) ([]byte, error) {
	if len(sealed) < 4+chacha20poly1305.NonceSizeX {
		return nil, errors.New("too short to be sealed")
	}
	a, err := k.aead(binary.BigEndian.Uint32(sealed))
	if err != nil {
		return nil, err
	}
	nonce := sealed[4 : 4+a.NonceSize()]
	return a.Open(nil, nonce, sealed[4+a.NonceSize():], aad)
}
