package install

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// issuer is a certificate with its key. That of a CA can sign others.
type issuer struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// writeCertificates creates the directories ca, server and client in dir, with the files that the
// docker command and daemon expect. This is the layout of the image docker:dind, whose users mount
// the client directory into other containers. names are the host names or addresses of the server.
// It keeps existing certificates.
func writeCertificates(dir string, names []string) error {
	if _, err := os.Stat(filepath.Join(dir, "client", "key.pem")); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	ca, err := issuer{}.issue("skep CA", nil, 0)
	if err != nil {
		return err
	}
	server, err := ca.issue("skep server", append(names, "localhost", "127.0.0.1", "::1"), x509.ExtKeyUsageServerAuth)
	if err != nil {
		return err
	}
	client, err := ca.issue("skep client", nil, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return err
	}
	return errors.Join(
		ca.write(filepath.Join(dir, "ca"), ca),
		server.write(filepath.Join(dir, "server"), ca),
		client.write(filepath.Join(dir, "client"), ca))
}

// issue creates a key and a certificate. If ca is empty, it creates a self-signed CA, and usage is ignored.
func (ca issuer) issue(subject string, names []string, usage x509.ExtKeyUsage) (issuer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return issuer{}, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return issuer{}, err
	}
	template := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: subject},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{usage}, BasicConstraintsValid: true,
	}
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	parent, signer := ca.cert, ca.key
	if parent == nil {
		template.IsCA, template.KeyUsage, template.ExtKeyUsage = true, x509.KeyUsageCertSign, nil
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return issuer{}, fmt.Errorf("certificate of %s: %w", subject, err)
	}
	cert, err := x509.ParseCertificate(der)
	return issuer{cert, key}, err
}

// write writes the certificate, its key and the CA's certificate to a directory.
func (c issuer) write(dir string, ca issuer) error {
	key, err := x509.MarshalPKCS8PrivateKey(c.key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return errors.Join(
		write(filepath.Join(dir, "ca.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.cert.Raw}), 0o644),
		write(filepath.Join(dir, "cert.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.cert.Raw}), 0o644),
		write(filepath.Join(dir, "key.pem"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
}
