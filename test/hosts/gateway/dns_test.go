//go:build root

package gateway

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/dns01"
	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestGatewayOrdersByDNS orders certificates with an external account from a CA that cannot reach the swarm.
func TestGatewayOrdersByDNS(t *testing.T) {
	fleet.Parallel(t)
	const eabKey = "a2V5IG9mIHRoZSBleHRlcm5hbCBhY2NvdW50LCBmb3IgdGVzdHM"
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	own, dir := f.OwnAddr("m1"), t.TempDir()
	knot := acmetest.StartKnot(t, own, map[string]string{"a.test": ""})
	l, err := net.Listen("tcp", net.JoinHostPort(own, "0"))
	if err != nil {
		t.Fatal(err)
	}
	ca := acmetest.Start(t, acmetest.Config{
		Listener: l, NameServer: knot, ExternalAccounts: map[string]string{"kid": eabKey}, Resolve: func(string) netip.Addr { return netip.Addr{} },
	})
	file := func(name, text string) string {
		fleet.WriteFile(t, filepath.Join(dir, name), text)
		return filepath.Join(dir, name)
	}
	for name, text := range map[string]string{"eab": eabKey + "\n", "tsig": acmetest.TSIGKey, "token": "TOKEN=very-secret"} {
		f.Do("m1", "secret create "+name, file(name, text))
	}
	enable := "gateway enable --acme-directory " + ca.Directory + " --acme-ca-cert " + file("ca.pem", string(ca.RootsPEM)) +
		" --acme-eab-id kid --acme-eab-secret eab --dns rfc2136 --wildcard *.apps.a.test --dns-server " + knot + " --dns-resolver " + knot
	f.Refused(1, "a TSIG key must be", "m1", enable+" --dns-secret token")
	cert, key := certificateOfAnotherClient(t, "old.a.test")
	f.Says("old.a.test", "m1", "gateway import", file("old.pem", cert+key))
	f.Do("m1", enable+" --dns-secret tsig")
	f.Do("m1", "service create -d --no-resolve-image --name web --http-host web.apps.a.test --http-host old.a.test skep/whoami")
	f.Do("m1", "service create -d --no-resolve-image --name address --http-tls local --http-host "+f.IP("m1")+" skep/whoami")
	certificate(f, "m1", "old.a.test", cert)
	f.Prints("m1", "gateway ca", "BEGIN CERTIFICATE")
	certificate(f, "m1", f.IP("m1"), f.Do("m1", "gateway ca")) // without SNI
	if leaf := webclient.Served(f, "m1", "https://web.apps.a.test/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0]; leaf.DNSNames[0] != "*.apps.a.test" {
		t.Errorf("the certificate is for %q", leaf.DNSNames)
	}
	f.Prints("m1", "gateway status", "/my-account/", "*.apps.a.test: Pebble")
	f.Refused(1, "in use by the following service: skep-gateway", "m1", "secret rm tsig")

	var accepts atomic.Bool
	f.Load("busybox", "m1")
	file("set", "#!/bin/sh\ncat /run/secrets/dns; echo\nexec wget -q -O- --post-data \"$* $(cat /run/secrets/dns)\" "+
		startDNSProvider(t, own, knot, &accepts)+"\n")
	file("Dockerfile", "FROM busybox\nCOPY set /set\nENTRYPOINT [\"sh\", \"/set\"]\n")
	f.Do("m1", "image build -q -t localhost/dns:1", dir)
	f.Do("m1", "gateway update --dns localhost/dns:1 --dns-secret token")
	f.Do("m1", "service update -d --no-resolve-image --http-host-add private.a.test web")
	f.Prints("m1", "gateway status", `the job "present" has failed`, "TOKEN=***", "403")
	for _, command := range []string{"info", "doctor"} {
		f.Prints("m1", command, "service web: no new certificate for private.a.test")
	}
	conn, err := tls.Dial("tcp", f.IP("m1")+":443", &tls.Config{ServerName: "private.a.test", InsecureSkipVerify: true})
	if err != nil {
		t.Fatalf("a name without a certificate gets no placeholder: %v", err)
	}
	conn.Close()
	accepts.Store(true)
	f.Do("m1", "gateway retry")
	webclient.Served(f, "m1", "https://private.a.test/", ca.Issued, http.StatusOK)
	if services := f.Do("m1", "service ls"); strings.Contains(services, "skep-dns") || acmetest.TXTRecords(knot, "_acme-challenge.private.a.test") > 0 {
		t.Errorf("a job or a record is left:\n%s", services)
	}
}

// certificateOfAnotherClient returns a self-signed certificate and its key in PEM.
func certificateOfAnotherClient(t *testing.T, name string) (cert, key string) {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	certDER, err1 := x509.CreateCertificate(rand.Reader, template, template, public, private)
	keyDER, err2 := x509.MarshalPKCS8PrivateKey(private)
	if err := cmp.Or(err1, err2); err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
}

// startDNSProvider returns the URL of an API that takes "ACTION FQDN VALUE CREDENTIALS" and changes the records of knot.
func startDNSProvider(t *testing.T, ip, knot string, accepts *atomic.Bool) string {
	zone, err := dns01.NewRFC2136(knot, acmetest.TSIGKey)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		args, change := strings.Fields(string(body)), zone.CleanUp
		if !accepts.Load() || len(args) != 4 || args[3] != "TOKEN=very-secret" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if args[0] == "present" {
			change = zone.Present
		}
		if err := change(r.Context(), args[1], args[2]); err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
		}
	}))
	server.Listener.Close()
	if server.Listener, err = net.Listen("tcp", net.JoinHostPort(ip, "0")); err != nil {
		t.Fatal(err)
	}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}
