//go:build root

package dns

import (
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
)

// outside is a namespace with name servers in it.
type outside struct {
	t  *testing.T
	ns netns.NsHandle
}

func (o outside) server(addr string, answer func(w dns.ResponseWriter, q *dns.Msg)) Upstream {
	o.t.Helper()
	var conn net.PacketConn
	err := namespace.Do(o.ns, func() (err error) {
		conn, err = net.ListenPacket("udp4", addr+":53")
		return err
	})
	if err != nil {
		o.t.Fatal(err)
	}
	s := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(answer)}
	ended := make(chan error, 1)
	go func() { ended <- s.ActivateAndServe() }()
	o.t.Cleanup(func() {
		if err := conn.Close(); err != nil {
			o.t.Error(err)
		}
		<-ended
	})
	return Upstream{Addr: netip.MustParseAddr(addr)}
}

func answersWith(text string) func(dns.ResponseWriter, *dns.Msg) {
	return func(w dns.ResponseWriter, q *dns.Msg) {
		a := new(dns.Msg).SetReply(q)
		a.Answer = []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{text}}}
		_ = w.WriteMsg(a)
	}
}

func fails(w dns.ResponseWriter, q *dns.Msg) {
	_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeServerFailure))
}

func text(a *dns.Msg) string {
	if len(a.Answer) == 0 {
		return dns.RcodeToString[a.Rcode]
	}
	return a.Answer[0].(*dns.TXT).Txt[0]
}

// Upstream servers may be slow, silent or broken: a query is answered as long as one of them has an answer.
func TestForward(t *testing.T) {
	o := outside{t, namespacetest.New(t)}
	r := New(nil, o.ns, slog.New(slog.DiscardHandler))
	r.nextServerDelay = time.Millisecond
	ask := func(options Options, servers ...Upstream) string {
		q := new(dns.Msg).SetQuestion("example.org.", dns.TypeTXT)
		return text(r.forward(t.Context(), Upstreams{servers, options}, q, false))
	}
	options := ParseOptions(nil)

	others := make(chan struct{}, 10)
	slow := o.server("127.0.0.2", func(w dns.ResponseWriter, q *dns.Msg) {
		<-others // delay the answer until the next server has been queried
		others <- struct{}{}
		answersWith("slow")(w, q)
	})
	busy := o.server("127.0.0.3", func(w dns.ResponseWriter, q *dns.Msg) {
		others <- struct{}{}
		fails(w, q)
	})
	if got := ask(options, slow, busy); got != "slow" {
		t.Errorf("a server that answers after the next one was asked: %s", got)
	}

	silent := o.server("127.0.0.4", func(dns.ResponseWriter, *dns.Msg) {})
	good := o.server("127.0.0.5", answersWith("good"))
	if got := ask(options, silent, good); got != "good" {
		t.Errorf("beside a silent server: %s", got)
	}

	var asked atomic.Int32
	deaf := o.server("127.0.0.6", func(w dns.ResponseWriter, q *dns.Msg) {
		if asked.Add(1) == 2 { // one packet was lost
			answersWith("again")(w, q)
		}
	})
	if got := ask(options, deaf); got != "again" {
		t.Errorf("a server that misses a packet: %s", got)
	}

	broken := o.server("127.0.0.7", fails)
	if got := ask(options, broken, Upstream{Addr: netip.MustParseAddr("127.0.0.8")}); got != "SERVFAIL" {
		t.Errorf("no server has an answer: %s", got)
	}
	if got := ask(options); got != "SERVFAIL" {
		t.Errorf("no server: %s", got)
	}

	options.Rotate, r.nextServerDelay = true, nextServerDelay // otherwise the next server may be faster
	other := o.server("127.0.0.9", answersWith("other"))
	first, second := ask(options, good, other), ask(options, good, other)
	if got := []string{first, second}; !slices.Contains(got, "good") || !slices.Contains(got, "other") {
		t.Errorf("by rotation: %q", got)
	}
}

// names resolves one name and has upstream servers for the others.
type names struct{ beyond Upstreams }

func (n names) Addrs(_, name string) ([]netip.Addr, bool) {
	return []netip.Addr{netip.MustParseAddr("10.0.0.1")}, name == "web"
}
func (n names) Name(string, netip.Addr) (string, bool) { return "", false }
func (n names) Fallback(_, name string) Fallback {
	if name == "nobody" {
		return NotFound
	}
	return Forward
}
func (n names) Pending(string) <-chan struct{} { return nil }
func (n names) Upstreams(string) Upstreams     { return n.beyond }

// A container that has ended does not wait for an upstream server: its queries fail.
func TestCloseEndsQueries(t *testing.T) {
	o := outside{t, namespacetest.New(t)}
	asked := make(chan struct{}, 10)
	silent := o.server("127.0.0.2", func(dns.ResponseWriter, *dns.Msg) { asked <- struct{}{} })
	r := New(names{Upstreams{[]Upstream{silent}, Options{Timeout: maxForward, Attempts: 1}}}, o.ns, slog.New(slog.DiscardHandler))
	if err := r.Open("c", o.ns); err != nil {
		t.Fatal(err)
	}
	var conn *dns.Conn
	err := namespace.Do(o.ns, func() (err error) {
		conn, err = dns.Dial("udp", netip.AddrPortFrom(Addr, 53).String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.WriteMsg(new(dns.Msg).SetQuestion("example.org.", dns.TypeTXT)); err != nil {
		t.Fatal(err)
	}
	<-asked
	r.Close("c")
	if err := conn.SetReadDeadline(time.Now().Add(maxForward)); err != nil {
		t.Fatal(err)
	}
	if a, err := conn.ReadMsg(); err != nil || a.Rcode != dns.RcodeServerFailure {
		t.Errorf("answer %v, %v", a, err)
	}
}

// An answer has an EDNS record only if its query has one.
func TestAnswersMirrorEDNS(t *testing.T) {
	o := outside{t, namespacetest.New(t)}
	old := o.server("127.0.0.2", answersWith("old")) // without EDNS support
	r := New(names{Upstreams{[]Upstream{old}, ParseOptions(nil)}}, o.ns, slog.New(slog.DiscardHandler))
	for name, rcode := range map[string]int{"web.": dns.RcodeSuccess, "nobody.": dns.RcodeNameError, "example.org.": dns.RcodeSuccess} {
		q := new(dns.Msg).SetQuestion(name, dns.TypeTXT)
		if a := r.reply(t.Context(), newClient("c"), q, false); a.Rcode != rcode || a.IsEdns0() != nil {
			t.Errorf("%s without EDNS: %v", name, a)
		}
		q.SetEdns0(4096, true)
		a := r.reply(t.Context(), newClient("c"), q, false)
		if opt := a.IsEdns0(); a.Rcode != rcode || opt == nil || !opt.Do() || opt.UDPSize() != maxQuery {
			t.Errorf("%s with EDNS: %v", name, a)
		}
		q.IsEdns0().SetVersion(1)
		a = r.reply(t.Context(), newClient("c"), q, false)
		if opt := a.IsEdns0(); a.Rcode != dns.RcodeBadVers || opt == nil || opt.Version() != 0 {
			t.Errorf("%s with a later version of EDNS: %v", name, a)
		}
	}
}
