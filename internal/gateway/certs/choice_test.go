package certs

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// store writes a certificate whose common name is that of its authority.
func (s *swarm) store(authority, name string, renewAt time.Time) {
	file := certstatus.Certificate{PEM: string(secret(s.t, authority, 48*time.Hour, name).PEM), RenewAt: renewAt}
	put(s.t, s.storage, certstatus.CertificateKey(authority, name), file)
}

func TestImportedCertificatesAreServedUntilTheyAreDue(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	s.store(certstatus.Imported, shop, tomorrow())
	s.store(certstatus.Imported, "*.example.org", tomorrow())
	s.store(certstatus.Imported, "due.example.com", time.Now())
	s.issueLocal("wiki.example.org", tomorrow())
	n := s.start()
	n.Manage(map[string]string{shop: labels.TLSACME, "a.example.org": labels.TLSACME, "due.example.com": labels.TLSACME, "wiki.example.org": labels.TLSLocal})
	eventually(t, "the certificate that is due is replaced", func() bool { return n.handshake(t, "due.example.com", s.ca.Issued) == nil })
	for _, name := range []string{shop, "a.example.org", "wiki.example.org"} {
		if st := s.waitIssued(name); st.Issuer != certstatus.Imported || n.leaf(name).Subject.CommonName != certstatus.Imported {
			t.Errorf("%s has the status %+v", name, st)
		}
	}
	if n.leaf("by-regexp.example.org") == nil || n.leaf("a.b.example.org") != nil {
		t.Error("the wildcard does not cover exactly one label")
	}
	s.wantOrders(1)
}

// connTo is a connection to an address of the node.
type connTo struct {
	net.Conn
	ip string
}

func (c connTo) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip), Port: 443} }

func TestHandshakeWithoutName(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	n := s.start()
	served := func(ip string) string {
		c, err := n.GetCertificate(&tls.ClientHelloInfo{Conn: connTo{ip: ip}})
		if err != nil {
			t.Fatal(err)
		}
		return append(c.Leaf.DNSNames, "none")[0]
	}
	if got := served("10.77.0.12"); got != "none" {
		t.Errorf("without routes the certificate is for %s", got)
	}
	addresses := []string{"10.77.0.11", "10.77.0.12"}
	manage(labels.TLSLocal, addresses, n)
	for _, ip := range addresses {
		s.issueLocal(ip, tomorrow())
	}
	for ip, want := range map[string]string{"10.77.0.12": "10.77.0.12", "192.168.0.1": "10.77.0.11"} {
		if got := served(ip); got != want {
			t.Errorf("at %s the certificate is for %s, want %s", ip, got, want)
		}
	}
	if _, err := n.GetCertificate(&tls.ClientHelloInfo{ServerName: "unknown.test"}); err == nil {
		t.Error("an unknown name gets a certificate")
	}
}

func TestHandshakeOfTheCADoesNotWaitForItsOwnOrder(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	s.timing.handshake, s.timing.validation = time.Hour, time.Millisecond
	s.ca.Close()
	s.timing.unreachable = time.Hour
	n := s.start()
	manageShop(n)
	put(t, s.storage, challengePrefix+shop, challenge{Token: "token"})
	if c, err := n.GetCertificate(&tls.ClientHelloInfo{ServerName: shop}); err != nil || len(c.Leaf.DNSNames) > 0 {
		t.Errorf("the handshake gets no placeholder: %v", err)
	}
}
