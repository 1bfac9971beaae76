package remote

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/pki"
)

func TestHSTSIsOnlyForNamesWithATrustedCertificate(t *testing.T) {
	s := newSite(t)
	public, err := pki.NewRoot(time.Now())
	s.must(err)
	private, err := pki.NewRoot(time.Now())
	s.must(err)

	s.trust.roots = x509.NewCertPool()
	s.trust.roots.AppendCertsFromPEM(public.CertPEM())

	for _, c := range []struct {
		name, host string // of the dashboard and of the request
		isPublic   bool
		want       string
	}{
		{"ui.example.com", "ui.example.com", true, "max-age=15552000"},
		{"ui.example.com", "UI.example.com:2376", true, "max-age=15552000"},
		{"ui.example.com", "ui.example.com", false, ""},
		{"ui.example.com", "m1.example.com", true, ""},
		{"192.0.2.1", "192.0.2.1:2376", true, ""},
	} {
		ca := private
		if c.isPublic {
			ca = public
		}
		issued, err := ca.ServerCertificate([]string{c.name}, nil, time.Now())
		s.must(err)
		leaf, err := x509.ParseCertificate(issued.Certificate[0])
		s.must(err)
		s.forBrowsers.current.Store(&namedCertificate{c.name, &tls.Certificate{Certificate: issued.Certificate, Leaf: leaf}})

		w := httptest.NewRecorder()
		s.SetHSTS(w, httptest.NewRequest("GET", "https://"+c.host+"/ui/", nil))
		if got := w.Header().Get("Strict-Transport-Security"); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
