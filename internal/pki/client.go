package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"time"
)

// NewClient returns a certificate and key for a client of the API, in PEM, and the certificate's DER. The
// certificate signs itself: managers know its hash, so it stays valid when the root changes. If until is zero,
// it is valid as long as a root.
func NewClient(name string, now, until time.Time) (cert, key, der []byte, err error) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("client key: %w", err)
	}
	if until.IsZero() {
		until = now.Add(RootValidity)
	}
	serial, err := serialNumber()
	if err != nil {
		return nil, nil, nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial, Subject: ClientName(name),
		NotBefore: now.Add(-backdate), NotAfter: until,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if der, err = x509.CreateCertificate(rand.Reader, tmpl, tmpl, k.Public(), k); err != nil {
		return nil, nil, nil, fmt.Errorf("client certificate: %w", err)
	}
	key, err = keyPEM(k)
	return certPEM(der), key, der, err
}

// ServerCertificate returns a certificate for the API on the network, with the cross-signed roots in crossSigned, so
// that clients which trust an earlier root accept it. names are host names and addresses.
func (r *Root) ServerCertificate(names []string, crossSigned []byte, now time.Time) (*tls.Certificate, error) {
	if r.key == nil {
		return nil, errors.New("this manager does not have the swarm's root key")
	}
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("server key: %w", err)
	}
	serial, err := serialNumber()
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: "skep", OrganizationalUnit: []string{"skep-api"}},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(DefaultValidity),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	for _, n := range names {
		if ip := net.ParseIP(n); ip != nil {
			tmpl.IPAddresses = append(tmpl.IPAddresses, ip)
		} else {
			tmpl.DNSNames = append(tmpl.DNSNames, n)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, r.cert, k.Public(), r.key)
	if err != nil {
		return nil, fmt.Errorf("server certificate: %w", err)
	}
	out := &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: k}
	for b, rest := pem.Decode(crossSigned); b != nil; b, rest = pem.Decode(rest) {
		out.Certificate = append(out.Certificate, b.Bytes)
	}
	out.Leaf, err = x509.ParseCertificate(der)
	return out, err
}

// ClientName returns the subject and issuer of a certificate from NewClient.
func ClientName(name string) pkix.Name {
	return pkix.Name{CommonName: name, OrganizationalUnit: []string{"skep-access"}}
}
