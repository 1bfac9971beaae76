package localca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"net"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	// The root is not rotated, because users install it in their clients.
	rootLifetime = 30 * 365 * 24 * time.Hour
	leafLifetime = 90 * 24 * time.Hour
	// backdating is how far the validity of a certificate begins in the past.
	backdating = time.Hour
	// headStart is how long before its time a renewal begins, so that gateways do not find it overdue.
	headStart = time.Hour
)

// newRoot returns a key and a self-signed certificate in PEM.
func newRoot(now time.Time) ([]byte, error) {
	return newPair(nil, &x509.Certificate{
		// The suffix distinguishes the roots of several swarms in a trust store.
		Subject:               pkix.Name{CommonName: certstatus.LocalIssuer + rand.Text()[:8]},
		NotBefore:             now.Add(-backdating),
		NotAfter:              now.Add(rootLifetime),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	})
}

// newLeaf returns the file with a new key and a server certificate for a host name.
func newLeaf(root *tls.Certificate, name string, now time.Time) ([]byte, error) {
	template := &x509.Certificate{
		NotBefore:             now.Add(-backdating),
		NotAfter:              now.Add(leafLifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	if addr := labels.HostAddr(name); addr.IsValid() {
		template.IPAddresses = []net.IP{addr.AsSlice()}
	} else {
		template.DNSNames = []string{name}
	}
	pair, err := newPair(root, template)
	if err != nil {
		return nil, err
	}
	return json.Marshal(certstatus.Certificate{PEM: string(pair), RenewAt: now.Add(leafLifetime / 3 * 2).UTC()})
}

// newPair returns a new key and its certificate in PEM. If issuer is nil, the certificate is self-signed.
func newPair(issuer *tls.Certificate, template *x509.Certificate) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), certificatePEM(cert)...), nil
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// period is the time in which a certificate needs no renewal.
type period struct{ from, until time.Time }

func (p period) contains(t time.Time) bool { return !t.Before(p.from) && t.Before(p.until) }

// periodOf returns the period of the certificate in a file. It is empty unless root has signed the certificate for
// the name, because nodes can write these files.
func periodOf(data []byte, root *x509.Certificate, name string) period {
	var file certstatus.Certificate
	if json.Unmarshal(data, &file) != nil {
		return period{}
	}
	pair, err := tls.X509KeyPair([]byte(file.PEM), []byte(file.PEM))
	if err != nil || pair.Leaf.VerifyHostname(name) != nil || pair.Leaf.CheckSignatureFrom(root) != nil {
		return period{}
	}
	if file.RenewAt.After(pair.Leaf.NotAfter) {
		return period{}
	}
	return period{pair.Leaf.NotBefore, file.RenewAt.Add(-headStart)}
}
