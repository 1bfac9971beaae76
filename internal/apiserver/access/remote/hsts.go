package remote

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
)

// hsts makes browsers use HTTPS for 180 days. It leaves out subdomains, which may be sites without HTTPS.
const hsts = "max-age=15552000"

// SetHSTS adds Strict-Transport-Security to an answer if the request is for a name whose certificate a public CA has
// issued. With any other certificate, the header could keep users from accepting the next one.
func (s *Server) SetHSTS(w http.ResponseWriter, r *http.Request) {
	host := hostOf(r)
	if _, err := netip.ParseAddr(host); err == nil {
		return
	}

	cert := s.forBrowsers.find(&tls.ClientHelloInfo{ServerName: host})
	if cert == nil && !access.PeerOf(r.Context()).Gateway {
		cert = s.operatorCertificate()
	}

	if cert != nil && cert.Leaf.VerifyHostname(host) == nil && s.trust.check(cert) {
		w.Header().Set("Strict-Transport-Security", hsts)
	}
}

// operatorCertificate returns the certificate of `skep access enable --tls-cert`, or nil.
func (s *Server) operatorCertificate() *tls.Certificate {
	st, err := s.State()
	if err != nil {
		return nil
	}
	if c := st.View().Cluster(); c == nil || c.Remote.CertFile == "" {
		return nil
	}

	return s.certificate.current.Load()
}

// hostOf returns the host name or the address that a request is for.
func hostOf(r *http.Request) string {
	return strings.ToLower((&url.URL{Host: r.Host}).Hostname())
}

// trust verifies certificates, and keeps the last result. The zero value uses the CAs of the host.
type trust struct {
	roots *x509.CertPool
	last  atomic.Pointer[verdict]
}

type verdict struct {
	leaf    []byte
	trusted bool
}

// check reports whether a certificate is valid and leads to one of the roots.
func (t *trust) check(cert *tls.Certificate) bool {
	if time.Now().After(cert.Leaf.NotAfter) {
		return false
	}
	if last := t.last.Load(); last != nil && bytes.Equal(last.leaf, cert.Leaf.Raw) {
		return last.trusted
	}

	intermediates := x509.NewCertPool()
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			intermediates.AddCert(c)
		}
	}

	_, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: t.roots, Intermediates: intermediates})
	t.last.Store(&verdict{cert.Leaf.Raw, err == nil})

	return err == nil
}
