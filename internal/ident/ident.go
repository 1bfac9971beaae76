// Package ident generates unguessable object ids and random bytes. It depends on no object types; control,
// image, pki and others call it.
package ident

import (
	"crypto/rand"
	"encoding/hex"
	"math/big"
	"strings"
)

// Len is the length of an object's id.
const Len = 25

// New returns a random id of 25 base-36 digits, as in Docker.
func New() string { return Base36(RandomBytes(16), Len) }

// Hex returns a random id of 64 hexadecimal digits, as those of containers and networks in Docker.
func Hex() string { return hex.EncodeToString(RandomBytes(32)) }

// RandomBytes returns n cryptographically random bytes.
func RandomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b) // never fails: crypto/rand ends the process instead
	return b
}

// Base36 returns b as a base-36 number of n digits: padded with zeros, or truncated to the last n.
func Base36(b []byte, n int) string {
	s := new(big.Int).SetBytes(b).Text(36)
	if len(s) < n {
		return strings.Repeat("0", n-len(s)) + s
	}
	return s[len(s)-n:]
}
