package proxy

import (
	"crypto/md5"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/specs/route"
)

// maxPassword bounds the work of apr1, which hashes the password thousands of times.
const maxPassword = 256

// basicAuth checks passwords. It remembers the correct one of each user, because bcrypt is too slow for each request.
type basicAuth struct {
	*route.BasicAuth
	salt     string
	decoy    string        // a hash to check for unknown users, so that they take as long as known ones
	hashing  chan struct{} // a semaphore, so that wrong passwords occupy one core at most
	verified sync.Map      // salted SHA-256 of the password, by user
}

func newBasicAuth(m *route.BasicAuth) *basicAuth {
	a := &basicAuth{BasicAuth: m, salt: rand.Text(), hashing: make(chan struct{}, 1)}
	for _, hash := range m.Users {
		// Any hash will do; max makes the choice independent of the order of the map.
		a.decoy = max(a.decoy, hash)
	}
	return a
}

func (a *basicAuth) check(x *exchange) {
	user, password, hasCredentials := x.BasicAuth()
	if !hasCredentials || len(password) > maxPassword || !a.verify(x, user, password) {
		x.w.Header().Set("Www-Authenticate", "Basic realm="+strconv.Quote(a.Realm))
		x.fail(http.StatusUnauthorized)
		return
	}
	x.user = user
	if a.RemoveHeader {
		x.Header.Del("Authorization")
	}
	if a.UserHeader != "" {
		x.removeHeaders(func(name string) bool { return name == hyphenated(a.UserHeader) })
		x.Header.Set(a.UserHeader, user)
	}
}

// removeHeaders removes the headers whose hyphenated names match, and the trailers, which some servers merge with headers.
func (x *exchange) removeHeaders(matches func(name string) bool) {
	maps.DeleteFunc(x.Header, func(name string, _ []string) bool { return matches(hyphenated(name)) })
	x.Trailer = nil
}

// hyphenated returns the canonical name with hyphens for all punctuation, which CGI and its successors do not tell apart.
func hyphenated(name string) string {
	return http.CanonicalHeaderKey(strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '-'
	}, name))
}

// verify reports whether the password is the user's. It reports false if the client leaves before its turn to hash.
func (a *basicAuth) verify(x *exchange, user, password string) bool {
	sum := sha256.Sum256([]byte(a.salt + password))
	remembered := func() bool {
		known, _ := a.verified.Load(user)
		return known == sum
	}
	if remembered() {
		return true
	}
	select {
	case a.hashing <- struct{}{}:
		defer func() { <-a.hashing }()
	case <-x.Context().Done():
		return false
	}
	if remembered() { // another request may have verified the password while this one waited
		return true
	}
	hash, exists := a.Users[user]
	if !exists {
		hash = a.decoy
	}
	if !matchesHash(hash, password) || !exists {
		return false
	}
	a.verified.Store(user, sum)
	return true
}

// matchesHash compares a password with a hash in one of the formats of htpasswd.
func matchesHash(hash, password string) bool {
	var computed string
	if rest, is := strings.CutPrefix(hash, apr1Magic); is {
		salt, _, _ := strings.Cut(rest, "$")
		computed = apr1([]byte(password), []byte(salt))
	} else if strings.HasPrefix(hash, "{SHA}") {
		sum := sha1.Sum([]byte(password))
		computed = "{SHA}" + base64.StdEncoding.EncodeToString(sum[:])
	} else {
		return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
	}
	return subtle.ConstantTimeCompare([]byte(computed), []byte(hash)) == 1
}

const apr1Magic = "$apr1$"

// apr1 computes Apache's variant of MD5-crypt.
func apr1(password, salt []byte) string {
	alternate := md5.Sum(slices.Concat(password, salt, password))
	input := slices.Concat(password, []byte(apr1Magic), salt)
	for i := range password {
		input = append(input, alternate[i%md5.Size])
	}
	for bits := len(password); bits > 0; bits >>= 1 {
		if bits&1 == 1 {
			input = append(input, 0)
		} else {
			input = append(input, password[0])
		}
	}
	sum := md5.Sum(input)
	for round := range 1000 {
		first, last := sum[:], password
		if round%2 == 1 {
			first, last = last, first
		}
		input = append(input[:0], first...)
		if round%3 != 0 {
			input = append(input, salt...)
		}
		if round%7 != 0 {
			input = append(input, password...)
		}
		sum = md5.Sum(append(input, last...))
	}
	// The digest is permuted and written in groups of six bits, the lowest first.
	const digits = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	out := []byte(apr1Magic + string(salt) + "$")
	var bits, count uint
	for _, i := range [...]int{12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11} {
		bits |= uint(sum[i]) << count
		for count += 8; count >= 6; count -= 6 {
			out, bits = append(out, digits[bits%64]), bits/64
		}
	}
	return string(append(out, digits[bits]))
}
