package registry

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"slices"
	"strconv"
	"time"
)

// certLifetime is the lifetime of certificates. Each new start of a registry creates new ones.
const certLifetime = 20 * 365 * 24 * time.Hour

// issue creates a CA that signs two certificates: serverPEM for a registry with the given host names, and
// clientPEM for its clients. Both are PEM blocks with the certificate, the CA's certificate and the
// key. ca has the CA's certificate alone. The CA's key is not stored.
func issue(hosts []string) (serverPEM, clientPEM, ca []byte, err error) {
	now := time.Now()
	root := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "skep registry"},
		NotBefore: now.Add(-24 * time.Hour), NotAfter: now.Add(certLifetime), // hosts' clocks differ
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, root, root, caKey.Public(), caKey)
	if err != nil {
		return nil, nil, nil, err
	}
	sign := func(serial int64, c x509.Certificate) ([]byte, error) {
		c.SerialNumber, c.NotBefore, c.NotAfter, c.KeyUsage = big.NewInt(serial), root.NotBefore, root.NotAfter, x509.KeyUsageDigitalSignature
		leafKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, err
		}
		leaf, err := x509.CreateCertificate(rand.Reader, &c, root, leafKey.Public(), caKey)
		if err != nil {
			return nil, err
		}
		private, err := x509.MarshalPKCS8PrivateKey(leafKey)
		if err != nil {
			return nil, err
		}
		return slices.Concat(
			pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf}),
			pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})), nil
	}
	server := x509.Certificate{Subject: pkix.Name{CommonName: "registry"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			server.IPAddresses = append(server.IPAddresses, ip)
		} else {
			server.DNSNames = append(server.DNSNames, h)
		}
	}
	if serverPEM, err = sign(2, server); err != nil {
		return nil, nil, nil, err
	}
	clientPEM, err = sign(3, x509.Certificate{Subject: pkix.Name{CommonName: "node"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return serverPEM, clientPEM, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

func hostPort(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}
