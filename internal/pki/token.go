package pki

import (
	"crypto/subtle"
	"encoding/hex"
	"math/big"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
)

// Parts of a join token: SWMTKN-1-<digest of the root>-<secret>.
const (
	tokenPrefix = "SWMTKN"
	tokenV1     = "1"
	digestLen   = 50 // digits in base 36 for 32 bytes
	secretLen   = 25 // digits in base 36 for 16 bytes
)

// Token is a parsed join token.
type Token struct {
	// Digest is the SHA-256 of the swarm's root certificate.
	Digest [32]byte
	// Secret authenticates the host that joins.
	Secret string
}

// NewToken returns a new join token for a root.
func NewToken(r *Root) string {
	d := r.Digest()
	return strings.Join([]string{
		tokenPrefix, tokenV1,
		ident.Base36(d[:], digestLen),
		ident.Base36(ident.RandomBytes(16), secretLen),
	}, "-")
}

// ParseToken parses a join token. Its only error is errdefs.ErrInvalidArgument with Docker's text.
func ParseToken(s string) (Token, error) {
	invalid := errs.Invalidf("invalid join token")
	if len(s) > 128 {
		return Token{}, invalid
	}
	parts := strings.Split(s, "-")
	if len(parts) != 4 || parts[0] != tokenPrefix || parts[1] != tokenV1 ||
		len(parts[2]) != digestLen || len(parts[3]) != secretLen {
		return Token{}, invalid
	}
	if !isBase36(parts[2]) || !isBase36(parts[3]) {
		return Token{}, invalid
	}
	n, ok := new(big.Int).SetString(parts[2], 36)
	if !ok || n.BitLen() > 256 {
		return Token{}, invalid
	}
	t := Token{Secret: parts[3]}
	n.FillBytes(t.Digest[:])
	return t, nil
}

// isBase36 reports whether s consists of digits in base 36 in lower case.
func isBase36(s string) bool {
	for _, c := range []byte(s) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'z') {
			return false
		}
	}
	return true
}

// Fingerprint returns the digest in hexadecimal, as Docker prints it.
func (t Token) Fingerprint() string { return hex.EncodeToString(t.Digest[:]) }

// SameToken compares two tokens in constant time. An empty want matches nothing.
func SameToken(got, want string) bool {
	return want != "" && subtle.ConstantTimeCompare([]byte(got), []byte(want)) == 1
}
