package dns01

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
)

func TestAliasesAreFollowedUnlessAWildcardMakesThem(t *testing.T) {
	server := acmetest.StartKnot(t, "127.0.0.1", map[string]string{
		"a.test": "_acme-challenge.shop CNAME shop.b.test.\n*.apps CNAME lb.b.test.\nloop CNAME loop2\nloop2 CNAME loop", "b.test": "",
	})
	r, _ := NewResolver([]string{server})
	for name, want := range map[string]string{
		"_acme-challenge.shop.a.test.": "shop.b.test.", "_acme-challenge.a.test.": "_acme-challenge.a.test.",
		"_acme-challenge.apps.a.test.": "_acme-challenge.apps.a.test.", "loop.a.test.": "", "other.test.": "",
	} {
		if got, err := r.Target(t.Context(), name); got != want || (err != nil) != (want == "") {
			t.Errorf("the target of %s is %q, %v; want %q", name, got, err, want)
		}
	}
}

// staleResolver starts a recursive server that has cached the absence of all TXT records.
func staleResolver(t *testing.T, authoritative string) string {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go dns.ActivateAndServe(nil, conn, dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		if answer, err := dns.Exchange(query, authoritative); err == nil && query.Question[0].Qtype != dns.TypeTXT {
			reply.Answer = answer.Answer
		}
		_ = w.WriteMsg(reply)
	}))
	return conn.LocalAddr().String()
}

func TestRecordsAreAwaitedAtTheServersOfTheZone(t *testing.T) {
	const fqdn = "_acme-challenge.shop.a.test."
	server := acmetest.StartKnot(t, "127.0.0.1", map[string]string{"a.test": `_acme-challenge.shop TXT "other"`})
	r, _ := NewResolver([]string{staleResolver(t, server)})
	_, r.port, _ = net.SplitHostPort(server)
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := r.Await(short, fqdn, "value", time.Millisecond); err == nil {
		t.Error("a record that does not exist was found")
	}
	p, _ := NewRFC2136(server, acmetest.TSIGKey+"\n")
	if err := p.Present(t.Context(), fqdn, "value"); err != nil {
		t.Fatal(err)
	}
	long, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := r.Await(long, fqdn, "value", time.Millisecond); err != nil {
		t.Error(err)
	}
	if err := p.CleanUp(t.Context(), fqdn, "value"); err != nil || acmetest.TXTRecords(server, fqdn) != 1 {
		t.Errorf("after the cleanup there are %d records, want the other one: %v", acmetest.TXTRecords(server, fqdn), err)
	}
	wrong, _ := NewRFC2136(server, "hmac-sha256:acme:d3Jvbmc=")
	if err := wrong.Present(t.Context(), fqdn, "value"); err == nil || !strings.Contains(err.Error(), "BADSIG") {
		t.Errorf("an update with a wrong key: %v", err)
	}
}

func TestMalformedKeysAreRefusedWithoutBeingQuoted(t *testing.T) {
	for _, key := range []string{"", "c2VjcmV0", "hmac-md5:acme:c2VjcmV0", "acme:c2VjcmV0!", ":c2VjcmV0", "a:b:c:c2VjcmV0"} {
		if _, err := NewRFC2136("127.0.0.1", key); err == nil || strings.Contains(err.Error(), "c2VjcmV0") {
			t.Errorf("key %q: %v", key, err)
		}
	}
}
