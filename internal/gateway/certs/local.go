package certs

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/gateway/certs/status"
)

const (
	// The root is not rotated, because users install it in their clients.
	localRootLifetime = 30 * 365 * 24 * time.Hour
	localLeafLifetime = 90 * 24 * time.Hour
	// clockSkew is how far the validity of a certificate begins in the past.
	clockSkew = time.Hour
)

// localRoot returns the root of the local authority, and creates and publishes it if necessary. The caller holds
// the lock of the local queue. No write is retried, because the lock may expire during an outage.
func localRoot(ctx context.Context, s *storage) (*certificate, error) {
	file, err := s.get(ctx, localRootKey)
	if errdefs.IsNotFound(err) {
		if file.Data, err = newLocalRoot(); err == nil {
			err = s.put(ctx, localRootKey, file.Data)
		}
	}
	if err != nil {
		return nil, err
	}
	root, err := parsePEM(file.Data)
	if err != nil {
		return nil, err
	}
	public := encodeCertificate(root.Leaf.Raw)
	if file, err = s.get(ctx, status.RootKey); errdefs.IsNotFound(err) || err == nil && !bytes.Equal(file.Data, public) {
		err = s.put(ctx, status.RootKey, public)
	}
	return root, err
}

// newLocalRoot returns a key and a self-signed certificate in PEM.
func newLocalRoot() ([]byte, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	now := time.Now()
	template := &x509.Certificate{
		// The suffix distinguishes the roots of several swarms in a trust store.
		Subject:               pkix.Name{CommonName: "skep local authority " + rand.Text()[:8]},
		NotBefore:             now.Add(-clockSkew),
		NotAfter:              now.Add(localRootLifetime),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return withKey(key, encodeCertificate(der))
}

// signLocal returns a server certificate in PEM.
func signLocal(root *certificate, name string, key *ecdsa.PrivateKey) ([]byte, error) {
	now := time.Now()
	template := &x509.Certificate{
		NotBefore:             now.Add(-clockSkew),
		NotAfter:              now.Add(localLeafLifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	template.DNSNames, template.IPAddresses = alternativeNames(name)
	der, err := x509.CreateCertificate(rand.Reader, template, root.Leaf, key.Public(), root.PrivateKey)
	if err != nil {
		return nil, err
	}
	return encodeCertificate(der), nil
}

func alternativeNames(name string) ([]string, []net.IP) {
	if ip := net.ParseIP(name); ip != nil {
		return nil, []net.IP{ip}
	}
	return []string{name}, nil
}
