package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// TestExternalAnswers checks that the answer of an external CA is only accepted if it is the requested
// certificate.
func TestExternalAnswers(t *testing.T) {
	root, other := newRootT(t), newRootT(t)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	serial, err := serialNumber()
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial, NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}, root.cert, key.Public(), root.key)
	if err != nil {
		t.Fatal(err)
	}
	var answer func(csr string) string
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in signRequest
		if err := json.NewDecoder(r.Body).Decode(&in); err != nil || len(r.TLS.PeerCertificates) == 0 {
			t.Errorf("request to the CA: client certificates %v, error %v", r.TLS.PeerCertificates, err)
		}
		_, _ = io.WriteString(w, answer(in.Request))
	}))
	srv.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, ClientAuth: tls.RequestClientCert}
	srv.StartTLS()
	defer srv.Close()

	asked := Subject{"n", swarm.NodeRoleWorker, "c"}
	signed := func(by *Root, sub Subject) func(string) string {
		return func(csr string) string {
			cert, err := by.Issue([]byte(csr), sub, time.Now(), time.Hour)
			if err != nil {
				t.Error(err)
			}
			var out signReply
			out.Success, out.Result.Certificate = true, string(cert)
			b, err := json.Marshal(out)
			if err != nil {
				t.Error(err)
			}
			return string(b)
		}
	}
	text := func(s string) func(string) string { return func(string) string { return s } }
	e := &External{URL: srv.URL, Root: root, As: identityT(t, root, "", Subject{"m", swarm.NodeRoleManager, "c"})}
	for _, c := range []struct {
		answer func(string) string
		err    string
	}{
		{signed(root, asked), ""},
		{signed(root, Subject{"n", swarm.NodeRoleManager, "c"}), "for another node, role or swarm"},
		{signed(root, Subject{"m", swarm.NodeRoleWorker, "c"}), "for another node, role or swarm"},
		{signed(other, asked), "not of the swarm's root"},
		{text(`{"success": false, "errors": [{"message": "no such profile"}]}`), "it did not sign: 200 OK: no such profile"},
		{text(`{"success": true}`), "no PEM certificate"},
		{text("<html>" + strings.Repeat("x", 1<<20)), "it did not sign"},
	} {
		answer = c.answer
		csr, _, err := NewRequest()
		if err != nil {
			t.Fatal(err)
		}
		_, err = e.Issue(t.Context(), csr, asked)
		if c.err == "" && err != nil || c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%v, want %q", err, c.err)
		}
	}
	e.Root = other // the CA's own certificate is not from that root
	if err := e.Check(t.Context()); err == nil {
		t.Error("a CA with another root was accepted")
	}
}
