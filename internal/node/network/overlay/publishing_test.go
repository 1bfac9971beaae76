//go:build root

package overlay

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// testPublishing: ports can be restricted to one host address or to some clients. Other connections are
// refused as if the port were not published.
func testPublishing(t *testing.T, l *lab, p *plan) {
	say := func(what *cluster.Publishing) {
		t.Helper()
		s := p.services[0]
		s.Publishing = what
		l.change(nodeapi.Item{Kind: nodeapi.ItemGuarded, ID: "ingress/web", Service: &s}, nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web"})
	}
	answers := func(from, to, client string) {
		t.Helper()
		for _, kind := range []string{"tcp", "udp"} {
			got, err := l.ask("skov-"+from, kind, to)
			if client == "" && !errors.Is(err, unix.ECONNREFUSED) || client != "" && (err != nil || got != "m2 "+client) {
				t.Errorf("%s from %s to %s: %q, %v; want client %q", kind, from, to, got, err, client)
			}
		}
	}
	say(&cluster.Publishing{At: []labels.PublishedAt{{Addr: netip.MustParseAddr("10.99.0.3")}}})
	answers("cl1", "10.99.0.3:8080", "10.99.0.100")
	answers("h3", "10.99.0.3:8080", "10.99.0.3")
	answers("cl1", "10.99.0.2:8080", "")
	answers("h3", "127.0.0.1:8080", "")
	err := l.in("skov-h2", func() error { // on the other addresses, the port is free
		s, err := net.Listen("tcp4", ":8080")
		if err == nil {
			err = s.Close()
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	say(&cluster.Publishing{At: []labels.PublishedAt{{Addr: netip.MustParseAddr("127.0.0.1")}}})
	answers("h1", "127.0.0.1:8080", "10.0.9.1")
	answers("cl1", "10.99.0.1:8080", "")

	neighbours := []netip.Prefix{netip.MustParsePrefix("10.99.0.0/26"), netip.MustParsePrefix("10.99.0.64/26"), netip.MustParsePrefix("255.0.0.0/8")}
	say(&cluster.Publishing{Sources: neighbours})
	answers("cl1", "10.99.0.2:8080", "10.99.0.100")
	answers("h1", "10.99.0.3:8080", "10.99.0.1")
	answers("cl2", "10.99.0.2:8080", "")
	answers("h1", "127.0.0.1:8080", "")
	if _, err := l.ask("skov-cl1", "tcp", "[fd99::2]:8080"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("IPv6 client outside the allowed sources: %v, want connection refused", err) // a relay would hide the client's address
	}
	l.change(nodeapi.Item{Kind: nodeapi.ItemGuarded, ID: "ingress/web"}, nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web", Service: &p.services[0]})
	answers("cl2", "10.99.0.2:8080", "192.0.2.10")
	testProxied(t, l, p)
}

// testProxied: on every path to the port, tasks see a node's address and get the client's in the PROXY
// header. Clients that are not allowed are not proxied.
func testProxied(t *testing.T, l *lab, p *plan) {
	for version, bySource := range map[uint8]bool{1: true, 2: false} {
		s := p.services[0] // a copy for each change, because the nodes keep it
		s.VIP = netip.MustParseAddr("10.0.9.100")
		s.BySource, s.Publishing = bySource, &cluster.Publishing{Proxy: version, Sources: []netip.Prefix{netip.MustParsePrefix("10.99.0.0/24"), netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("fd99::/64")}}
		l.change(nodeapi.Item{Kind: nodeapi.ItemProxied, ID: "ingress/web", Service: &s}, nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web"})
		for _, c := range []struct{ from, to, want string }{
			{"cl1", "10.99.0.2:8080", "m2 10.0.9.2 for 10.99.0.100 at 10.99.0.2"},
			{"h1", "127.0.0.1:8080", "m2 10.0.9.1 for 127.0.0.1 at 127.0.0.1"},
			{"h1", "10.99.0.3:8080", "m2 10.0.9.3 for 10.99.0.1 at 10.99.0.3"},
			{"cl1", "[fd99::2]:8080", "m2 10.0.9.2 for fd99::64 at fd99::2"},
			{"cl2", "10.99.0.2:8080", ""},
		} {
			if got, err := l.ask("skov-"+c.from, "tcp", c.to); got != c.want || (err == nil) != (c.want != "") {
				t.Errorf("version %d, %s to %s: %q, %v; want %q", version, c.from, c.to, got, err, c.want)
			}
		}
	}
	l.change(nodeapi.Item{Kind: nodeapi.ItemProxied, ID: "ingress/web"}, nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web", Service: &p.services[0]})
	if got, err := l.ask("skov-cl1", "tcp", "10.99.0.2:8080"); got != "m2 10.99.0.100" {
		t.Errorf("without the protocol again: %q, %v", got, err)
	}
}

// testShared: a service receives its share of another's connections. With affinity by source, all connections
// of a client go to one task.
func testShared(t *testing.T, l *lab, p *plan) {
	canary, web := p.endpoints[2], p.services[0]
	canary.ServiceID = "next"
	next := nodeapi.VirtualService{NetworkID: "app", ServiceID: "next", Name: "next", VIP: netip.MustParseAddr("10.0.1.102"), Share: &labels.Share{Of: "web", Percent: 20}}
	item := func(s nodeapi.VirtualService) nodeapi.Item {
		return nodeapi.Item{Kind: nodeapi.ItemService, ID: "app/" + s.ServiceID, Service: &s}
	}
	l.change(endpointItem(canary), item(next))
	seen := func(from, kind string, n int) map[string]int {
		t.Helper()
		by := map[string]int{}
		for range n {
			got, err := l.ask(from, kind, "10.0.1.100:80")
			if err != nil {
				t.Fatal(err)
			}
			by[strings.Fields(got)[0]]++
		}
		return by
	}
	for _, kind := range []string{"tcp", "udp"} {
		if by := seen("skov-c1", kind, 200); by["t3"] < 10 || by["t3"] > 80 || by["t1"] < 40 || by["t2"] < 40 { // expected: 40 and 80, within five standard deviations
			t.Errorf("%s: 200 requests were distributed as %v, want about a fifth on t3", kind, by)
		}
	}
	web.BySource = true
	l.change(item(web))
	for _, from := range []string{"skov-c1", "skov-c2", "skov-c3"} {
		one, same := seen(from, "tcp", 20), seen(from, "udp", 20)
		for task := range one { // UDP from a previously used port keeps its old backend
			if len(one) != 1 || same[task] < 15 {
				t.Errorf("%s was sent to %v and %v, want one task", from, one, same)
			}
		}
	}
	l.assign(p)
}
