//go:build root

package network

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

var yes, no = true, false

// within returns an address and a port.
func within(a netip.Prefix, port uint16) string { return netip.AddrPortFrom(a.Addr(), port).String() }

// Networks with both families or with IPv6 alone have in each what IPv4 networks have: neighbours,
// SNAT, isolation and DNS names.
func TestBothFamilies(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	h.network(network.CreateRequest{Name: "other", EnableIPv6: &yes})
	h.network(network.CreateRequest{Name: "six", EnableIPv6: &yes, EnableIPv4: &no, IPAM: subnet("fd00:6::/64")})
	h.network(network.CreateRequest{Name: "closed", EnableIPv6: &yes, Internal: true})
	h.network(network.CreateRequest{Name: "apart", EnableIPv6: &yes, Options: map[string]string{hostnet.OptICC: "false"}})
	a, b, far := h.join("a", nil, "dual"), h.join("b", nil, "dual"), h.join("far", nil, "other")
	c, d, d2 := h.join("c", nil, "six"), h.join("d", nil, "closed"), h.join("d2", nil, "closed")
	e, f := h.join("e", nil, "apart"), h.join("f", nil, "apart")
	four := h.join("four", nil, "bridge")
	for _, sb := range []*Sandbox{a, b, c, d2, far, f, four} {
		echo(t, sb.NetNS, "tcp", 80)
	}
	echo(t, h.outside, "tcp", 80)
	if ep := c.Endpoints[0]; ep.Addr.IsValid() || ep.Addr6.String() != "fd00:6::2/64" || ep.Gateway6.String() != "fd00:6::1" {
		t.Errorf("a container of IPv6 alone: %+v", ep)
	}
	if four.Endpoints[0].Addr6.IsValid() {
		t.Errorf("a container of IPv4 alone: %+v", four.Endpoints[0])
	}
	for six, outside := range map[bool][2]string{false: {outsideAddr, hostAddr}, true: {outsideAddr6, hostAddr6}} {
		to := func(sb *Sandbox) string { return within(sb.Endpoints[0].addr(six), 80) }
		out := netip.AddrPortFrom(netip.MustParseAddr(outside[0]), 80).String()
		reaches(t, "neighbour", a.NetNS, "tcp", to(b), a.Endpoints[0].addr(six).Addr().String())
		reaches(t, "neighbour in an internal network", d.NetNS, "tcp", to(d2), "")
		reaches(t, "outside", a.NetNS, "tcp", out, outside[1])
		reaches(t, "host to container", h.ns, "tcp", to(a), a.Endpoints[0].gateway(six).String())
		blocked(t, "another bridge", a.NetNS, "tcp", to(far))
		blocked(t, "an internal bridge", a.NetNS, "tcp", to(d2))
		blocked(t, "outside from an internal network", d.NetNS, "tcp", out)
		blocked(t, "neighbour with icc off", e.NetNS, "tcp", to(f))
		blocked(t, "unpublished port from outside", h.outside, "tcp", to(a))
	}
	reaches(t, "outside from IPv6 alone", c.NetNS, "tcp", "["+outsideAddr6+"]:80", hostAddr6)

	n, err := h.Inspect(ctx, "dual")
	must(t, err)
	held := n.Containers[containerID("a")]
	if !n.EnableIPv4 || !n.EnableIPv6 || len(n.IPAM.Config) != 2 || held.IPv6Address != a.Endpoints[0].Addr6 || held.IPv4Address != a.Endpoints[0].Addr {
		t.Errorf("inspect: %+v", n)
	}
	if got := n.IPAM.Config[1].Subnet; !netip.MustParsePrefix("fd00::/8").Overlaps(got) || got.Bits() != 64 {
		t.Errorf("generated IPv6 subnet = %s, want a /64 in fd00::/8", got)
	}
	if got := strings.Join(addrsOf(t, a.NetNS, "b", dns.TypeA, dns.TypeAAAA), " "); got != fmt.Sprint(b.Endpoints[0].Addr.Addr(), " ", b.Endpoints[0].Addr6.Addr()) {
		t.Errorf("b is found at %s", got)
	}
	if got := addrsOf(t, c.NetNS, "c", dns.TypeA); len(got) != 0 {
		t.Errorf("a container of IPv6 alone is found at %s", got)
	}
	text := h.in("cat " + h.store.sandbox(containerID("a")).Dir + "/hosts")
	if !strings.Contains(text, a.Endpoints[0].Addr6.Addr().String()+"\th-a\n") {
		t.Errorf("hosts:\n%s", text)
	}
}

// addrsOf queries a container's resolver.
func addrsOf(t *testing.T, ns, name string, types ...uint16) (all []string) {
	t.Helper()
	must(t, namespace.DoAt(ns, func(netns.NsHandle) error {
		for _, kind := range types {
			a, err := dns.Exchange(new(dns.Msg).SetQuestion(name+".", kind), "127.0.0.11:53")
			if err != nil {
				return err
			}
			if a.Rcode != dns.RcodeSuccess {
				t.Errorf("%s of %s: %s", dns.TypeToString[kind], name, dns.RcodeToString[a.Rcode])
			}
			for _, rr := range a.Answer {
				all = append(all, rr.String()[strings.LastIndexByte(rr.String(), '\t')+1:])
			}
		}
		return nil
	}))
	return all
}

// Ports are published at 0.0.0.0 and [::], also for a container without IPv6, until the container
// ends.
func TestPublishedInBothFamilies(t *testing.T) {
	h := newTestHost(t)
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	h.network(network.CreateRequest{Name: "six", EnableIPv6: &yes, EnableIPv4: &no})
	for _, c := range []struct{ net, own4, own6, seen6 string }{
		{"bridge", hostAddr, hostAddr6, "172.17.0.1"}, // through a relay
		{"dual", hostAddr, hostAddr6, outsideAddr6},
		{"six", "", hostAddr6, outsideAddr6},
	} {
		web := h.join("web-"+c.net, map[string]string{"80/tcp": "8080", "80/udp": "8080", "81/tcp": "[::1]:8081", "82/tcp": ""}, c.net)
		for _, proto := range []string{"tcp", "udp"} {
			echo(t, web.NetNS, proto, 80)
			if c.own4 != "" {
				reaches(t, c.net+": outside", h.outside, proto, c.own4+":8080", outsideAddr)
				reaches(t, c.net+": 127.0.0.1", h.ns, proto, "127.0.0.1:8080", "")
			}
			reaches(t, c.net+": outside", h.outside, proto, "["+c.own6+"]:8080", c.seen6)
			reaches(t, c.net+": ::1", h.ns, proto, "[::1]:8080", "")
			reaches(t, c.net+": link-local", h.outside, proto, "["+h.linkLocal()+"%world]:8080", "")
		}
		echo(t, web.NetNS, "tcp", 81)
		reaches(t, c.net+": ::1 alone", h.ns, "tcp", "[::1]:8081", "")
		blocked(t, c.net+": ::1 alone", h.outside, "tcp", "["+c.own6+"]:8081")
		want := 2
		if c.own4 == "" {
			want = 1
		}
		any := web.Ports[network.MustParsePort("82/tcp")]
		if len(any) != want || any[0].HostPort != any[want-1].HostPort || any[want-1].HostIP != netip.IPv6Unspecified() {
			t.Errorf("%s: any port: %+v", c.net, any)
		}
		must(t, h.Leave(context.Background(), containerID("web-"+c.net)))
		blocked(t, c.net+": withdrawn", h.outside, "tcp", "["+c.own6+"]:8080")
	}
	req := h.request("few", map[string]string{"80/tcp": "8080"}, "dual")
	req.Clients = []netip.Prefix{netip.MustParsePrefix("fd99::/64")}
	few, err := h.Join(context.Background(), req)
	must(t, err)
	echo(t, few.NetNS, "tcp", 80)
	reaches(t, "an allowed client", h.outside, "tcp", "["+hostAddr6+"]:8080", outsideAddr6)
	blocked(t, "a client whose link-local address is not allowed", h.outside, "tcp", "["+h.linkLocal()+"%world]:8080")
	must(t, h.Leave(context.Background(), req.ContainerID))
	for _, name := range []string{"dual", "six"} {
		must(t, h.Remove(context.Background(), name))
	}
	if nft.On(h.host).Has(nft.IP6, firewall.Table) {
		t.Error("rules of IPv6 are left")
	}
}

// linkLocal returns the host's link-local address on the link to the outside.
func (h *testHost) linkLocal() string {
	return strings.TrimSpace(h.in("ip -6 -o addr show dev up0 scope link | sed 's/.*inet6 //; s:/.*::'"))
}

// Published ports follow the networks by which a container can be reached. Those that stay keep their
// numbers.
func TestPortsFollowNetworks(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "closed", Internal: true})
	h.network(network.CreateRequest{Name: "six", EnableIPv6: &yes, EnableIPv4: &no})
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	web := h.join("web", map[string]string{"80/tcp": ""}, "closed")
	echo(t, web.NetNS, "tcp", 80)
	id, port := containerID("web"), ""
	for _, step := range []struct {
		connect, disconnect string
		at                  string
	}{
		{"", "", "[]"},
		{"six", "", "[::]"},
		{"dual", "", "[0.0.0.0 ::]"},
		{"", "six", "[0.0.0.0 ::]"},
		{"bridge", "", "[0.0.0.0 ::]"},
		{"", "dual", "[0.0.0.0 ::]"},
		{"", "bridge", "[]"},
	} {
		if step.connect != "" {
			_, err := h.Connect(ctx, id, EndpointRequest{Network: step.connect})
			must(t, err)
		}
		if step.disconnect != "" {
			must(t, h.Disconnect(ctx, id, step.disconnect, false))
		}
		at := []netip.Addr{}
		for _, b := range h.Ports(id)[network.MustParsePort("80/tcp")] {
			if at = append(at, b.HostIP); port != "" && b.HostPort != port {
				t.Errorf("%+v: port %s was %s before", step, b.HostPort, port)
			}
			port = b.HostPort
			host := map[bool]string{false: hostAddr, true: "[" + hostAddr6 + "]"}[b.HostIP.Is6()]
			reaches(t, fmt.Sprintf("%+v", step), h.outside, "tcp", host+":"+port, "")
		}
		if got := fmt.Sprint(at); got != step.at {
			t.Errorf("%+v: published at %s", step, got)
		}
	}
	blocked(t, "after losing external connectivity again", h.outside, "tcp", hostAddr+":"+port)
}

// A host keeps its routes from router advertisements when the daemon enables IPv6 forwarding.
func TestRouterAdvertisementsSurviveForwarding(t *testing.T) {
	h := newTestHost(t)
	h.in("echo 1 > /proc/sys/net/ipv6/conf/up0/accept_ra")
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	if got := strings.TrimSpace(h.in("cat /proc/sys/net/ipv6/conf/up0/accept_ra /proc/sys/net/ipv6/conf/all/forwarding")); got != "2\n1" {
		t.Errorf("accept_ra and forwarding: %q", got)
	}
}

// A container that disables IPv6 has no IPv6 address in any network, and its name has none.
func TestAContainerWithoutIPv6(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "dual", EnableIPv6: &yes})
	h.network(network.CreateRequest{Name: "six", EnableIPv6: &yes, EnableIPv4: &no})
	h.network(network.CreateRequest{Name: "bare", EnableIPv4: &no, Driver: hostnet.DriverMacvlan})
	req := h.request("without", nil, "dual", "six", "bare")
	req.NoIPv6 = true
	sb, err := h.Join(ctx, req)
	must(t, err)
	defer func() { must(t, h.Leave(ctx, req.ContainerID)) }()
	if ep := sb.Endpoints; !ep[0].Addr.IsValid() || ep[0].Addr6.IsValid() || len(ep[1].Addrs())+len(ep[2].Addrs()) > 0 || ep[1].MAC == ep[2].MAC {
		t.Errorf("%+v", ep)
	}
	text := h.in("cat " + req.Dir + "/hosts")
	if strings.Contains(text, ":") {
		t.Errorf("hosts:\n%s", text)
	}
	client := h.join("client", nil, "dual")
	if got := addrsOf(t, client.NetNS, "without", dns.TypeAAAA); len(got) != 0 {
		t.Errorf("found at %s", got)
	}
}
