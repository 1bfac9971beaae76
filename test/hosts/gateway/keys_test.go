//go:build root

package gateway

import (
	"bytes"
	"crypto/x509"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestSitesAndDashboardGetNewKeys orders a certificate for the dashboard, and then replaces all keys.
func TestSitesAndDashboardGetNewKeys(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	ca := testca.Start(f, "m1", 0)
	f.Do("m1", "access enable --name swarm.example.com")
	f.Refused(1, "a name of its own", "m1", "gateway enable --dashboard-name swarm.example.com "+ca.Flags)
	f.Do("m1", "gateway enable --dashboard-name ui.example.com "+ca.Flags)
	f.Refused(1, "a name of its own", "m1", "access enable --name ui.example.com")
	f.Refused(1, "belongs to the dashboard", "m1", "service create -d --name fake --http-host ui.example.com skep/whoami")
	f.Do("m1", "service create -d --name shop --http-host shop.example.com skep/whoami")
	f.Do("m1", "service create -d --name wiki --http-host wiki.test --http-tls local skep/whoami")
	var root string
	f.Eventually("the local CA has a root", func() string {
		r := f.Try("m1", "gateway ca")
		root = r.Out
		return r.Err
	})
	local := x509.NewCertPool()
	local.AppendCertsFromPEM([]byte(root))

	sites := []struct {
		url    string
		roots  *x509.CertPool
		status int
		key    []byte
	}{
		{url: "https://shop.example.com/", roots: ca.Issued, status: http.StatusOK},
		{url: "https://wiki.test/", roots: local, status: http.StatusOK},
		{url: "https://ui.example.com:2376/version", roots: ca.Issued, status: http.StatusUnauthorized},
	}
	for i, s := range sites {
		sites[i].key = webclient.Served(f, "m1", s.url, s.roots, s.status).TLS.PeerCertificates[0].RawSubjectPublicKeyInfo
	}
	f.Prints("m1", "gateway status", "Dashboard:    ui.example.com")
	f.Eventually("all certificates are stored", func() string { // a gateway serves its own order before that
		return fleet.Wants(0, strings.Count(f.Try("m1", "gateway status").Out, "none yet"), "names without one")
	})
	account := func() string {
		var status struct{ Certificates struct{ Account string } }
		if err := f.Call("m1", "GET", "/skep/gateway", nil, &status); err != nil {
			t.Fatal(err)
		}
		return status.Certificates.Account
	}
	oldAccount := account()

	f.Says("due for a new key: 3", "m1", "gateway rotate")
	f.Eventually("all sites have new keys", func() (old string) {
		for _, s := range sites {
			a, err := webclient.Request(webclient.New(f.IP("m1"), s.roots, false, false), http.MethodGet, s.url)
			if err != nil {
				t.Fatalf("a site is interrupted: %v", err)
			}
			if bytes.Equal(a.TLS.PeerCertificates[0].RawSubjectPublicKeyInfo, s.key) {
				old += s.url + " "
			}
		}
		return old
	})
	if now := account(); now == "" || now == oldAccount {
		t.Errorf("the account is %q, and was %q", now, oldAccount)
	}

	f.Do("m1", "gateway rotate --local-ca")
	var next string
	f.Eventually("the local CA has another root", func() string {
		if next = f.Try("m1", "gateway ca").Out; next == root || !strings.Contains(next, "CERTIFICATE") {
			return "it has the old one, or none"
		}
		return ""
	})
	certificate(f, "m1", "wiki.test", next)
}
