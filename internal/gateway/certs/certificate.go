package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// certificate is a chain with its private key. It is immutable.
type certificate struct {
	tls.Certificate
	issuer    string
	secret    string    // the name of its secret; empty if it is from the storage
	authority string    // the id of the authority that issued it; empty if it is from a secret
	renewAt   time.Time // zero for a certificate from a secret
}

// parsePEM parses a chain and its private key, which are both in data.
func parsePEM(data []byte) (*certificate, error) {
	pair, err := tls.X509KeyPair(data, data)
	if err != nil {
		return nil, err
	}
	issuer := pair.Leaf.Issuer
	name := strings.Join(append(slices.Clone(issuer.Organization), issuer.CommonName), " ")
	return &certificate{Certificate: pair, issuer: strings.TrimSpace(name)}, nil
}

func parseCertificateFile(authority string, data []byte) (*certificate, error) {
	var file certstatus.Certificate
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	c, err := parsePEM([]byte(file.PEM))
	if err != nil {
		return nil, err
	}
	c.authority, c.renewAt = authority, file.RenewAt
	return c, nil
}

// newCertificate checks a chain that was just issued, and returns it with its file. Renewal is due after two
// thirds of the remaining lifetime.
func newCertificate(h host, key *ecdsa.PrivateKey, chain []byte, now time.Time) (*certificate, []byte, error) {
	data, err := withKey(key, chain)
	if err != nil {
		return nil, nil, err
	}
	c, err := parsePEM(data)
	if err != nil {
		return nil, nil, err
	}
	// A wildcard is checked with an arbitrary name that it covers.
	if err := c.Leaf.VerifyHostname(strings.Replace(h.name, "*", "any", 1)); err != nil {
		return nil, nil, err
	}
	if c.expired(now) {
		return nil, nil, fmt.Errorf("the new certificate expired at %s: check the clock of the node", c.Leaf.NotAfter)
	}
	c.authority, c.renewAt = h.authority, now.Add(c.Leaf.NotAfter.Sub(now)/3*2).UTC()
	file, err := json.Marshal(certstatus.Certificate{PEM: string(data), RenewAt: c.renewAt})
	return c, file, err
}

func (c *certificate) expired(now time.Time) bool { return now.After(c.Leaf.NotAfter) }

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// withKey returns key in PEM, followed by chain.
func withKey(key *ecdsa.PrivateKey, chain []byte) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), chain...), nil
}

// ownCertificates holds the certificates from secrets by DNS name or wildcard, those that expire last first.
type ownCertificates map[string][]*certificate

// parseOwn logs and skips the secrets that cannot be used.
func parseOwn(secrets []feed.Certificate, log *slog.Logger) ownCertificates {
	own := ownCertificates{}
	for _, s := range secrets {
		c, err := parsePEM(s.PEM)
		if err != nil {
			log.Error("secret is ignored: it must contain a certificate chain and its key in PEM", "secret", s.Secret, "err", err)
			continue
		}
		if len(c.Leaf.DNSNames) == 0 {
			log.Error("secret is ignored: its certificate has no DNS name as subject alternative name", "secret", s.Secret)
			continue
		}
		if c.expired(time.Now()) {
			log.Warn("certificate has expired: replace the secret", "secret", s.Secret, "expires", c.Leaf.NotAfter)
		}
		c.secret = s.Secret
		for _, name := range c.Leaf.DNSNames {
			name = strings.ToLower(name)
			own[name] = append(own[name], c)
		}
	}
	for _, list := range own {
		slices.SortFunc(list, func(a, b *certificate) int {
			if n := b.Leaf.NotAfter.Compare(a.Leaf.NotAfter); n != 0 {
				return n
			}
			return strings.Compare(a.secret, b.secret)
		})
	}
	return own
}

// find returns the certificate for a name, or nil. It prefers one that is valid now, then one that the client
// supports if hello is not nil, then an exact name to a wildcard. If none is valid now, it returns an invalid one.
func (own ownCertificates) find(name string, hello *tls.ClientHelloInfo, now time.Time) *certificate {
	if len(own) == 0 {
		return nil
	}
	candidates := own[name]
	if _, parent, ok := strings.Cut(name, "."); ok {
		candidates = slices.Concat(candidates, own["*."+parent])
	}
	if len(candidates) == 0 {
		return nil
	}
	var valid *certificate
	for _, c := range candidates {
		if c.expired(now) || now.Before(c.Leaf.NotBefore) {
			continue
		}
		// A single candidate is returned whether or not the client supports it, so the check is skipped.
		if hello == nil || len(candidates) == 1 || hello.SupportsCertificate(&c.Certificate) == nil {
			return c
		}
		if valid == nil {
			valid = c
		}
	}
	if valid != nil {
		return valid
	}
	return candidates[0]
}
