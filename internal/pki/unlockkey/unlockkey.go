// Package unlockkey implements the key of `swarm unlock`: its text form, and the encryption of the keys
// that a manager keeps on disk.
package unlockkey

import (
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"strings"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/skep-dev/skep/internal/errs"
)

// ErrLocked means that the data on disk needs a key, or a different key.
var ErrLocked = errors.New("locked")

// Size is the length of a key in bytes.
const Size = chacha20poly1305.KeySize

const prefix = "SWMKEY-1-"

// Key is an unlock key. A nil Key means that nothing is locked.
type Key []byte

// New returns a new key.
func New() Key {
	k := make(Key, Size)
	rand.Read(k)
	return k
}

// Parse parses the text form of a key. Its only error is errdefs.ErrInvalidArgument, with Docker's text.
func Parse(s string) (Key, error) {
	b, err := base64.RawStdEncoding.DecodeString(strings.TrimPrefix(s, prefix))
	if err != nil || !strings.HasPrefix(s, prefix) || len(b) != Size {
		return nil, errs.Invalidf("invalid key string")
	}
	return b, nil
}

// String returns the text form of the key, or "" for nil.
func (k Key) String() string {
	if len(k) == 0 {
		return ""
	}
	return prefix + base64.RawStdEncoding.EncodeToString(k)
}

// Seal returns a nonce followed by the ciphertext, which can only be opened with the same purpose.
func (k Key) Seal(plain, purpose []byte) ([]byte, error) {
	a, err := k.aead()
	if err != nil {
		return nil, err
	}
	nonce := make([]byte, a.NonceSize())
	rand.Read(nonce)
	return a.Seal(nonce, nonce, plain, purpose), nil
}

// Open decrypts the result of Seal, or returns ErrLocked.
func (k Key) Open(sealed, purpose []byte) ([]byte, error) {
	a, err := k.aead()
	if err != nil || len(sealed) < a.NonceSize() {
		return nil, ErrLocked
	}
	plain, err := a.Open(nil, sealed[:a.NonceSize()], sealed[a.NonceSize():], purpose)
	if err != nil {
		return nil, ErrLocked
	}
	return plain, nil
}

func (k Key) aead() (cipher.AEAD, error) { return chacha20poly1305.NewX(k) }
