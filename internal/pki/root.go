package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
)

// Root is the root CA of a swarm. It needs its key only to issue certificates.
type Root struct {
	cert *x509.Certificate
	key  crypto.Signer // nil if it cannot issue certificates
	pool *x509.CertPool
}

// NewRoot returns a new root that is valid for 20 years.
func NewRoot(now time.Time) (*Root, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("root key: %w", err)
	}
	serial, err := serialNumber()
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: "swarm-ca"},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(RootValidity),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("root certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("root certificate: %w", err)
	}
	return newRoot(cert, key), nil
}

func newRoot(cert *x509.Certificate, key crypto.Signer) *Root {
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &Root{cert: cert, key: key, pool: pool}
}

// ParseRoot parses a root in PEM. keyPEM may be nil.
func ParseRoot(certPEM, keyPEM []byte) (*Root, error) {
	certs, err := parseCerts(certPEM)
	if err != nil {
		return nil, fmt.Errorf("root certificate: %w", err)
	}
	if len(certs) > 1 {
		return nil, fmt.Errorf("root certificate: there are %d of them", len(certs))
	}
	cert := certs[0]
	if !cert.IsCA {
		return nil, errors.New("root certificate: it may not sign others")
	}
	if len(keyPEM) == 0 {
		return newRoot(cert, nil), nil
	}
	f, err := parseKeys(keyPEM, nil)
	if err != nil {
		return nil, fmt.Errorf("root key: %w", err)
	}
	key, err := f.of(cert)
	if err != nil {
		return nil, fmt.Errorf("root key: %w", err)
	}
	return newRoot(cert, key), nil
}

// CertPEM returns the root's certificate.
func (r *Root) CertPEM() []byte { return certPEM(r.cert.Raw) }

// KeyPEM returns the root's key, or nil.
func (r *Root) KeyPEM() ([]byte, error) {
	if r.key == nil {
		return nil, nil
	}
	return keyPEM(r.key)
}

// PublicKey returns the public key (DER) of a root certificate in PEM, or nil if the certificate
// is invalid.
func PublicKey(certPEM []byte) []byte {
	r, err := ParseRoot(certPEM, nil)
	if err != nil {
		return nil
	}
	return r.cert.RawSubjectPublicKeyInfo
}

// Digest returns the SHA-256 of the certificate, which is part of join tokens.
func (r *Root) Digest() [32]byte { return sha256.Sum256(r.cert.Raw) }

// Certificate returns the parsed certificate. It must not be changed.
func (r *Root) Certificate() *x509.Certificate { return r.cert }

// CrossSign returns next's certificate signed by this root, in PEM. With this cross-signed
// certificate, nodes that only trust this root also accept certificates from next.
func (r *Root) CrossSign(next *Root) ([]byte, error) {
	if r.key == nil {
		return nil, errors.New("this manager does not have the swarm's root key")
	}
	serial, err := serialNumber()
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial, RawSubject: next.cert.RawSubject, SubjectKeyId: next.cert.SubjectKeyId,
		NotBefore: next.cert.NotBefore, NotAfter: next.cert.NotAfter,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, BasicConstraintsValid: true, IsCA: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, r.cert, next.cert.PublicKey, r.key)
	if err != nil {
		return nil, fmt.Errorf("cross-signing the new root: %w", err)
	}
	return certPEM(der), nil
}

// AddCrossSigned adds a cross-signed certificate to those of earlier rotations, and limits them to what a
// peer may show. A node that missed the last rotation still trusts an earlier root.
func AddCrossSigned(newest, older []byte) []byte {
	for range maxChain - 3 { // leaves room for the peer's own certificate, newest and the root
		var b *pem.Block
		if b, older = pem.Decode(older); b == nil {
			break
		}
		newest = append(newest, pem.EncodeToMemory(b)...)
	}
	return newest
}

// GossipKey derives the gossip key from the root's key, which only managers have.
func GossipKey(rootKey []byte, clusterID string) ([]byte, error) {
	return hkdf.Key(sha256.New, rootKey, []byte(clusterID), "skep gossip v1", 32)
}

// Subject is the holder of a certificate.
type Subject struct {
	NodeID    string
	Role      swarm.NodeRole
	ClusterID string
}

// Issue returns a certificate for the key in a certificate request. Other fields of the request
// are ignored. If the request or its signature is invalid, Issue returns
// errdefs.ErrInvalidArgument.
func (r *Root) Issue(csrPEM []byte, sub Subject, now time.Time, validity time.Duration) ([]byte, error) {
	if r.key == nil {
		return nil, errors.New("this manager does not have the swarm's root key")
	}
	csr, err := parseCSR(csrPEM)
	if err != nil {
		return nil, errs.Invalidf("certificate request: %v", err)
	}
	serial, err := serialNumber()
	if err != nil {
		return nil, err
	}
	// A validity that is too short, or not set, means the default.
	if validity < MinValidity {
		validity = DefaultValidity
	}
	ou := roleOU(sub.Role)
	tmpl := &x509.Certificate{
		SerialNumber: serial,
		Subject: pkix.Name{
			CommonName:         sub.NodeID,
			OrganizationalUnit: []string{ou},
			Organization:       []string{sub.ClusterID},
		},
		DNSNames:              []string{ou, sub.NodeID},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(validity),
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, r.cert, csr.PublicKey, r.key)
	if err != nil {
		return nil, fmt.Errorf("certificate of node %s: %w", sub.NodeID, err)
	}
	return certPEM(der), nil
}

// NewRequest returns a new P-256 key and a certificate request for it.
func NewRequest() (csrPEM, key []byte, err error) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("node key: %w", err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, k)
	if err != nil {
		return nil, nil, fmt.Errorf("certificate request: %w", err)
	}
	key, err = keyPEM(k)
	if err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}), key, nil
}

func serialNumber() (*big.Int, error) {
	n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("serial number: %w", err)
	}
	return n.Add(n, big.NewInt(1)), nil
}
