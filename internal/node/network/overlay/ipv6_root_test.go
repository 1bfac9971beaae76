//go:build root

package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// TestDualStack: tasks reach each other and services in IPv4 and IPv6, across subnets, over an underlay of either
// family.
func TestDualStack(t *testing.T) {
	for _, overIPv6 := range []bool{false, true} {
		t.Run(map[bool]string{false: "over IPv4", true: "over IPv6"}[overIPv6], func(t *testing.T) {
			l := newLab(t)
			p := dualStackPlan(overIPv6)
			if overIPv6 {
				for _, h := range l.hosts[1:] {
					h.addr = underlayIPv6(h.addr)
				}
			}
			l.assign(p)
			for i, a := range dualStackTasks {
				ns, gw := l.hosts[i+1].container(fmt.Sprint("c", i+1))
				l.hosts[i+1].attach("app", fmt.Sprint("t", i+1), ns, a[0], "eth0", gw)
				l.serve(ns, fmt.Sprint("t", i+1), ":80")
			}
			t.Run("between tasks", func(t *testing.T) { testIPv6Reach(t, l) })
			t.Run("virtual address", func(t *testing.T) { testIPv6VIP(t, l) })
			t.Run("names", func(t *testing.T) { testIPv6Names(t, l) })
			t.Run("daemon restart", func(t *testing.T) {
				before := l.ip("skov-h1", "-6 neigh show dev skx-001001")
				l.hosts[1].restart()
				l.assign(p)
				l.hosts[1].attach("app", "t1", "skov-c1", dualStackTasks[0][0], "eth0", nil)
				if after := l.ip("skov-h1", "-6 neigh show dev skx-001001"); after != before || strings.Count(after, "PERMANENT") != 2 {
					t.Errorf("neighbours before:\n%safter:\n%s", before, after)
				}
				testIPv6Reach(t, l)
			})
			t.Run("a task leaves", func(t *testing.T) { testIPv6Leave(t, l) })
			if t.Failed() {
				t.Log(l.log.String(), l.nft("skov-c1", "list ruleset"))
			}
		})
	}
}

func testIPv6Reach(t *testing.T, l *lab) {
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		for from, a := range dualStackTasks {
			for to, b := range dualStackTasks {
				for family := range a {
					at := netip.AddrPortFrom(netip.MustParseAddr(b[family]), 80).String()
					got, err := l.ask(fmt.Sprint("skov-c", from+1), kind, at)
					if want := fmt.Sprintf("t%d %s", to+1, a[family]); got != want || err != nil {
						t.Errorf("%s from %d to %s: %q, %v; want %q", kind, from+1, at, got, err, want)
					}
				}
			}
		}
	}
}

func testIPv6VIP(t *testing.T, l *lab) {
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		seen := map[string]bool{}
		for range 60 {
			got, err := l.ask("skov-c1", kind, "[fd00:1::64]:80")
			if err != nil {
				t.Fatalf("%s: %v", kind, err)
			}
			seen[strings.Fields(got)[0]] = true
		}
		if len(seen) != 3 { // missed by chance once in 10^10 runs
			t.Errorf("%s: back ends used: %v", kind, seen)
		}
	}
	testRefused(t, l, "[fd00:1::65]:80")
}

func testIPv6Names(t *testing.T, l *lab) {
	o := l.hosts[2].Overlay
	for name, want := range map[string][]string{
		"web": {"10.0.1.100", "fd00:1::64"}, "web.3": {"10.0.7.13", "fd00:1::10d"},
		"tasks.web": {"10.0.1.11", "10.0.1.12", "10.0.7.13", "fd00:1::b", "fd00:1::c", "fd00:1::10d"},
	} {
		addrs, _ := o.Lookup("app", name, netip.Addr{})
		slices.SortFunc(addrs, netip.Addr.Compare)
		var got []string
		for _, a := range addrs {
			got = append(got, a.String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	if n, _ := o.LookupAddr("app", netip.MustParseAddr("fd00:1::10d")); n != "web.3" {
		t.Errorf("fd00:1::10d is %q", n)
	}
}

// testIPv6Leave: connections to a task that has left are refused, and its service no longer balances to it.
func testIPv6Leave(t *testing.T, l *lab) {
	l.change(nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: "app/t3"})
	if got, err := l.ask("skov-c1", "tcp", "[fd00:1::10d]:80"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("a task that left: %q, %v", got, err)
	}
	for range 30 {
		if got, err := l.ask("skov-c1", "tcp", "[fd00:1::64]:80"); err != nil || strings.HasPrefix(got, "t3") {
			t.Fatalf("%q, %v", got, err)
		}
	}
	if left := l.ip("skov-h1", "-6 neigh show dev skx-001001"); strings.Contains(left, "::10d") {
		t.Errorf("left: %s", left)
	}
}

// testRelayed: IPv6 clients reach published ports through a relay if the ingress network has no IPv6. The
// task sees the node's address.
func testRelayed(t *testing.T, l *lab) {
	for _, kind := range []string{"tcp", "udp"} {
		for _, from := range []string{"cl1", "cl2", "h3"} {
			for node := 1; node <= 3; node++ {
				got, err := l.ask("skov-"+from, kind, fmt.Sprintf("[fd99::%d]:8080", node))
				if want := fmt.Sprint("m2 10.0.9.", node); got != want || err != nil {
					t.Errorf("%s from %s through %d: %q, %v; want %q", kind, from, node, got, err, want)
				}
			}
		}
	}
}

// ipv6Paths lists clients, the addresses they connect to, and the client address that the task must see.
var ipv6Paths = []struct{ from, to, client string }{
	{"cl1", "fd99::1", "fd99::64"},
	{"cl2", "fd99::1", "2001:db8::10"},
	{"cl1", "fd99::2", "fd99::64"},
	{"cl2", "fd99::2", "2001:db8::10"},
	{"cl2", "fd99::3", "2001:db8::10"},
	{"h1", "::1", "10.0.9.1"}, // ::1 cannot be routed, so it is relayed
	{"h1", "fd99::1", "fd99::1"},
	{"h1", "fd99::3", "fd99::1"},
	{"h2", "fd99::2", "fd99::2"},
	{"cl2", "10.99.0.1", "192.0.2.10"},
}

// TestIPv6Mesh: if the ingress network has IPv6, a task sees the client's own address, whichever node the
// client connected to.
func TestIPv6Mesh(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		t.Run(fmt.Sprint("encrypted ", encrypted), func(t *testing.T) { testIPv6Mesh(t, encrypted) })
	}
}

func testIPv6Mesh(t *testing.T, encrypted bool) {
	l := newLab(t)
	p := ingressPlan()
	p.net.Encrypted, p.net.HostKeys = encrypted, dataKeys(1, 2, 3)
	p.net.More = []cluster.Subnet{{Prefix: netip.MustParsePrefix("fd00:9::/64"), Gateway: netip.MustParseAddr("fd00:9::fe")}}
	if encrypted { // cover hosts with and without the egress hook
		l.hosts[2].noHook = true
		l.hosts[2].restart()
	}
	p.endpoint("o1", 1, "10.0.9.11", "old")
	p.services = append(p.services, nodeapi.VirtualService{NetworkID: "ingress", ServiceID: "old", Name: "old", Ports: []swarm.PortConfig{
		{Protocol: "tcp", PublishedPort: 8082, TargetPort: 80}, {Protocol: "tcp", PublishedPort: 8083, TargetPort: 81},
	}})
	l.assign(p)
	old, oldGW := l.hosts[1].container("c1")
	l.hosts[1].attach("ingress", "o1", old, "10.0.9.11", "eth0", oldGW)
	l.serve(old, "o1", "0.0.0.0:80")
	ns, gw := l.hosts[2].container("c2")
	l.hosts[2].attach("ingress", "m2", ns, "10.0.9.12", "eth0", gw)
	l.serve(ns, "m2", ":80")
	paths := func(t *testing.T) {
		for _, c := range ipv6Paths {
			for _, kind := range []string{"tcp", "udp", "udpun"} {
				if kind == "udpun" && c.to == "::1" {
					continue
				}
				at := netip.AddrPortFrom(netip.MustParseAddr(c.to), 8080).String()
				if got, err := l.ask("skov-"+c.from, kind, at); got != "m2 "+c.client || err != nil {
					t.Errorf("%s from %s to %s: %q, %v; want %q", kind, c.from, c.to, got, err, "m2 "+c.client)
				}
			}
		}
	}
	t.Run("paths", paths)
	t.Run("link-local", func(t *testing.T) {
		at := strings.Fields(l.ip("skov-h1", "-6 -o addr show dev eth0 scope link"))[3]
		at, _, _ = strings.Cut(at, "/")
		for _, kind := range []string{"tcp", "udp"} {
			if got, err := l.ask("skov-cl1", kind, "["+at+"%eth0]:8080"); !strings.HasPrefix(got, "m2 ") || err != nil {
				t.Errorf("%s: %q, %v", kind, got, err)
			}
		}
		s := p.services[0]
		s.Publishing = &cluster.Publishing{Sources: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
		l.change(nodeapi.Item{Kind: nodeapi.ItemGuarded, ID: "ingress/web", Service: &s}, nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web"})
		if got, err := l.ask("skov-h1", "tcp", "127.0.0.1:8080"); !strings.HasPrefix(got, "m2 ") || err != nil {
			t.Errorf("from a source of the service: %q, %v", got, err)
		}
		if got, _ := l.ask("skov-cl1", "tcp", "["+at+"%eth0]:8080"); got != "" {
			t.Errorf("a client outside the allowed sources got %q", got)
		}
		l.change(nodeapi.Item{Kind: nodeapi.ItemGuarded, ID: "ingress/web"}, nodeapi.Item{Kind: nodeapi.ItemService, ID: "ingress/web", Service: &p.services[0]})
	})
	t.Run("no back end", func(t *testing.T) {
		if got, err := l.ask("skov-cl2", "tcp", "[fd99::1]:8081"); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%q, %v", got, err)
		}
	})
	t.Run("IPv4-only server", func(t *testing.T) {
		for _, via := range []string{"[fd99::1]:8082", "[fd99::3]:8082"} {
			if got, err := l.ask("skov-cl2", "tcp", via); got != "o1 10.0.9.11" || err != nil {
				t.Errorf("%s: %q, %v", via, got, err)
			}
		}
		if got, err := l.ask("skov-cl2", "tcp", "[fd99::3]:8083"); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("a port without a listener: %q, %v; want a connection reset", got, err)
		}
	})
	t.Run("no way out", func(t *testing.T) { // only replies may leave
		if got, err := l.ask(ns, "tcp", "[2001:db8::10]:80"); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%q, %v", got, err)
		}
	})
	t.Run("daemon restart", func(t *testing.T) {
		c := l.connect("skov-cl2", "[fd99::1]:8080")
		defer c.Close()
		for _, h := range l.hosts[1:] {
			h.restart()
		}
		l.assign(p)
		l.hosts[2].attach("ingress", "m2", ns, "10.0.9.12", "eth0", gw)
		if err := c.echo(); err != nil {
			t.Error(err)
		}
		paths(t)
	})
	if t.Failed() {
		t.Log(l.log.String(), l.nft(ns, "list ruleset"), l.nft("skov-h1", "list ruleset"), l.ip(ns, "-6 route show table all"))
	}
	if err := l.hosts[2].LeaveSwarm(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, ns := range []string{"skov-h2", ns} {
		left := l.nft(ns, "list tables") + l.ip(ns, "-o link show") + l.ip(ns, "-6 rule show")
		for _, ours := range []string{"skep-", "sk-", "skx-", "skv", "101"} {
			if strings.Contains(left, ours) {
				t.Errorf("%s: %q is left:\n%s", ns, ours, left)
			}
		}
	}
}
