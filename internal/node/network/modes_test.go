//go:build root

package network

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// routedTo adds a route to a network's containers outside the host.
func (h *testHost) routedTo(name string) {
	h.t.Helper()
	n, err := h.Inspect(context.Background(), name)
	must(h.t, err)
	for _, c := range n.IPAM.Config {
		via := map[bool]string{false: hostAddr, true: hostAddr6}[c.Subnet.Addr().Is6()]
		h.inAt(h.outside, fmt.Sprintf("ip route replace %s via %s", c.Subnet, via))
	}
}

// The gateway mode decides, in both families, which traffic to containers' own addresses is accepted.
func TestGatewayModes(t *testing.T) {
	h := newTestHost(t)
	type who struct{ published, other, ping bool }
	for mode, want := range map[string]who{hostnet.ModeNAT: {}, hostnet.ModeOpen: {true, true, true}, hostnet.ModeRouted: {published: true, ping: true}} {
		h.network(network.CreateRequest{Name: mode, EnableIPv6: &yes, Options: map[string]string{hostnet.OptMode4: mode, hostnet.OptMode6: mode}})
		h.routedTo(mode)
		web := h.join(mode, map[string]string{"80/tcp": "8080"}, mode)
		far := h.join("from-"+mode, nil, "bridge")
		echo(t, web.NetNS, "tcp", 80)
		echo(t, web.NetNS, "tcp", 81)
		for _, six := range hostnet.Families {
			own, host := web.Endpoints[0].addr(six), map[bool]string{false: hostAddr, true: "[" + hostAddr6 + "]"}[six]
			what := mode + " " + hostnet.FamilyName(six)
			wantReachable(t, what+": a published port", want.published, h.outside, within(own, 80))
			wantReachable(t, what+": another port", want.other, h.outside, within(own, 81))
			wantReachable(t, what+": a port of the host", mode != hostnet.ModeRouted, h.outside, host+":8080")
			if !six {
				wantReachable(t, what+": a published port from another network", want.published, far.NetNS, within(own, 80))
				wantReachable(t, what+": another port from another network", want.other, far.NetNS, within(own, 81))
			}
			wait := shortTimeout
			if want.ping {
				wait = longTimeout
			}
			if err := ping(h.outside, own.Addr(), wait); (err == nil) != want.ping {
				t.Errorf("%s: ping: %v", what, err)
			}
		}
		echo(t, h.outside, "tcp", 9000+len(mode))
		from := hostAddr
		if mode == hostnet.ModeRouted {
			from = web.Endpoints[0].Addr.Addr().String()
		}
		reaches(t, mode+": the outside sees", web.NetNS, "tcp", fmt.Sprint(outsideAddr, ":", 9000+len(mode)), from)
		if got := web.Ports[network.MustParsePort("80/tcp")]; len(got) != 2 || (got[0].HostPort == "") != (mode == hostnet.ModeRouted) {
			t.Errorf("%s: %+v", mode, got)
		}
		if mode == hostnet.ModeRouted {
			testRoutedBeside(t, h, mode)
		}
		must(t, h.Leave(context.Background(), containerID(mode)))
		blocked(t, mode+": withdrawn", h.outside, "tcp", within(web.Endpoints[0].Addr, 80))
	}
	if _, err := h.Create(context.Background(), network.CreateRequest{Name: "x", Options: map[string]string{hostnet.OptMode4: hostnet.ModeIsolated}}); err == nil || !strings.Contains(err.Error(), "can only be used for an internal network") {
		t.Errorf("isolated, but not internal: %v", err)
	}
}

// testRoutedBeside: a published port is also open in a routed network that does not have the
// container's default route, for as long as the container is connected to it.
func testRoutedBeside(t *testing.T, h *testHost, routed string) {
	ctx := context.Background()
	req := h.request("beside", map[string]string{"80/tcp": "8090"}, "bridge", routed)
	req.Endpoints[0].GwPriority = 1
	sb, err := h.Join(ctx, req)
	must(t, err)
	defer func() { must(t, h.Leave(ctx, req.ContainerID)) }()
	echo(t, sb.NetNS, "tcp", 80)
	at := within(sb.Endpoints[1].Addr, 80)
	reaches(t, "routed beside another network", h.outside, "tcp", at, "")
	reaches(t, "at the host, beside a routed network", h.outside, "tcp", hostAddr+":8090", "")
	must(t, h.Disconnect(ctx, req.ContainerID, routed, false))
	ep, err := h.Connect(ctx, req.ContainerID, EndpointRequest{Network: routed})
	must(t, err)
	reaches(t, "connected to a routed network", h.outside, "tcp", within(ep.Addr, 80), "")
}

// ping sends an ICMP echo request and waits for the reply.
func ping(ns string, to netip.Addr, wait time.Duration) error {
	return namespace.DoAt(ns, func(netns.NsHandle) error {
		network, any, kind := "udp4", "0.0.0.0", icmp.Type(ipv4.ICMPTypeEcho)
		if to.Is6() {
			network, any, kind = "udp6", "::", ipv6.ICMPTypeEchoRequest
		}
		c, err := icmp.ListenPacket(network, any)
		if err != nil {
			return err
		}
		defer c.Close()
		msg, err := (&icmp.Message{Type: kind, Body: &icmp.Echo{Seq: 1, Data: []byte("skep")}}).Marshal(nil)
		if err == nil {
			_, err = c.WriteTo(msg, &net.UDPAddr{IP: to.AsSlice()})
		}
		if err == nil {
			c.SetReadDeadline(time.Now().Add(wait))
			_, _, err = c.ReadFrom(make([]byte, 100))
		}
		return err
	})
}

func wantReachable(t *testing.T, what string, through bool, ns, to string) {
	t.Helper()
	if through {
		reaches(t, what, ns, "tcp", to, "")
	} else {
		blocked(t, what, ns, "tcp", to)
	}
}

// Options of bridge networks set the addresses and interfaces.
func TestBridgeOptions(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.in("ip addr add 10.99.0.77/24 dev up0; ip link add trusted type dummy 2>/dev/null || ip link add trusted type bridge")
	echo(t, h.outside, "tcp", 80)
	for _, c := range []struct {
		name  string
		req   network.CreateRequest
		check func(sb *Sandbox, link string)
	}{
		{"isolated", network.CreateRequest{Internal: true, EnableIPv6: &yes, Options: map[string]string{hostnet.OptMode4: hostnet.ModeIsolated, hostnet.OptMode6: hostnet.ModeIsolated}}, func(sb *Sandbox, link string) {
			if got := strings.TrimPrefix(h.in("ip -br addr show "+link), link); strings.Contains(got, "172.") || strings.Contains(got, "fd") {
				t.Errorf("isolated: the host has %s", got)
			}
			if sb.Endpoints[0].Addr.Addr() != pool.First(sb.Endpoints[0].Addr) {
				t.Errorf("isolated: endpoint %+v, want the first address of the subnet", sb.Endpoints[0])
			}
		}},
		{"inhibited", network.CreateRequest{Options: map[string]string{hostnet.OptInhibit: "true"}, IPAM: subnet("10.50.0.0/31")}, func(sb *Sandbox, link string) {
			if got := h.in("ip -br addr show " + link); strings.Contains(got, "10.50") {
				t.Errorf("inhibited: the host has %s", got)
			}
			if ep := sb.Endpoints[0]; ep.Addr.String() != "10.50.0.0/31" || ep.Gateway.String() != "10.50.0.1" {
				t.Errorf("inhibited: %+v", ep)
			}
		}},
		{"from", network.CreateRequest{Options: map[string]string{hostnet.OptFrom4: "10.99.0.77"}}, func(sb *Sandbox, link string) {
			reaches(t, "outside with the configured SNAT address", sb.NetNS, "tcp", outsideAddr+":80", "10.99.0.77")
		}},
		{"named", network.CreateRequest{Options: map[string]string{hostnet.OptIfPrefix: "lan", hostnet.OptMTU: "1280"}}, func(sb *Sandbox, link string) {
			if got := h.inAt(sb.NetNS, "ip link show lan0"); !strings.Contains(got, "mtu 1280") {
				t.Errorf("named: %s", got)
			}
		}},
		{"trusted", network.CreateRequest{Options: map[string]string{hostnet.OptTrusted: "trusted:up0"}}, func(sb *Sandbox, link string) {
			h.routedTo("trusted")
			web := h.join("web", map[string]string{"80/tcp": "8080", "81/tcp": "127.0.0.1:8081"}, "trusted")
			for _, port := range []int{80, 81, 82} {
				echo(t, web.NetNS, "tcp", port)
			}
			at := web.Endpoints[0].Addr
			reaches(t, "a published port by a trusted interface", h.outside, "tcp", within(at, 80), outsideAddr)
			blocked(t, "a port for the host alone by a trusted interface", h.outside, "tcp", within(at, 81))
			blocked(t, "another port by a trusted interface", h.outside, "tcp", within(at, 82))
			must(t, h.Leave(ctx, containerID("web")))
		}},
		{"router", network.CreateRequest{IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.51.0.0/24"), IPRange: netip.MustParsePrefix("10.51.0.64/26"),
			AuxAddress: map[string]netip.Addr{"DefaultGatewayIPv4": netip.MustParseAddr("10.51.0.9"), "b": netip.MustParseAddr("10.51.0.66")}}}}}, func(sb *Sandbox, link string) {
			if ep := sb.Endpoints[0]; ep.Gateway.String() != "10.51.0.9" || ep.Addr.String() != "10.51.0.64/24" {
				t.Errorf("another's gateway: %+v", ep)
			}
			n, err := h.Inspect(ctx, "router")
			must(t, err)
			if got := n.Status.IPAM.Subnets[netip.MustParsePrefix("10.51.0.0/24")]; got.IPsInUse != 6 || got.DynamicIPsAvailable != 61 {
				t.Errorf("status: %+v", got)
			}
		}},
	} {
		c.req.Name = c.name
		h.network(c.req)
		n := h.store.network(c.name)
		c.check(h.join(c.name, nil, c.name), n.Link)
		must(t, h.Leave(ctx, containerID(c.name)))
	}
	for opt, bad := range map[string]string{hostnet.OptMode4: "x", hostnet.OptMode6: "", hostnet.OptInhibit: "perhaps", hostnet.OptIfPrefix: "a/b", hostnet.OptFrom4: "fd00::1", hostnet.OptFrom6: "1.2.3.4", hostnet.OptTrusted: strings.Repeat("x", 16), hostnet.OptHostIP: "x", hostnet.OptMTU: "1"} {
		if _, err := h.Create(ctx, network.CreateRequest{Name: "x", Options: map[string]string{opt: bad}}); err == nil || !strings.Contains(err.Error(), opt) {
			t.Errorf("%s=%s: %v", opt, bad, err)
		}
	}
}

// A container gets the addresses that it requests, of both families and link-local ones. Impossible
// ones are refused.
func TestRequestedAddresses(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	req := network.CreateRequest{Name: "asked", IPAM: subnet("10.52.0.0/24")}
	req.IPAM.Config = append(req.IPAM.Config, network.IPAMConfig{Subnet: netip.MustParsePrefix("fd52::/64")}) // this enables IPv6
	h.network(req)
	four, six, local := netip.MustParseAddr("10.52.0.9"), netip.MustParseAddr("fd52::9"), netip.MustParseAddr("169.254.9.9")
	join := func(name, net string, er EndpointRequest) (*Sandbox, error) {
		r := h.request(name, nil, net)
		er.Network = net
		r.Endpoints[0] = er
		return h.Join(ctx, r)
	}
	a, err := join("a", "asked", EndpointRequest{Addr: four, Addr6: six, LinkLocal: []netip.Addr{local}})
	must(t, err)
	defer func() { must(t, h.Leave(ctx, containerID("a"))) }()
	b, err := join("b", "asked", EndpointRequest{LinkLocal: []netip.Addr{netip.MustParseAddr("169.254.9.8")}})
	must(t, err)
	defer func() { must(t, h.Leave(ctx, containerID("b"))) }()
	echo(t, a.NetNS, "tcp", 80)
	for _, at := range []netip.Addr{four, six, local} {
		reaches(t, "an address that was asked for", b.NetNS, "tcp", netip.AddrPortFrom(at, 80).String(), "")
	}
	h.network(network.CreateRequest{Name: "any.size", IPAM: subnet("0.0.0.0/24")}) // from the pools
	n, err := h.Inspect(ctx, "any.size")
	must(t, err)
	sub := n.IPAM.Config[0].Subnet
	if sub.Bits() != 24 || sub.Addr().IsUnspecified() {
		t.Fatalf("any subnet of 24 bits: %s", sub)
	}
	wish := netip.AddrFrom4([4]byte(append(sub.Addr().AsSlice()[:3], 99)))
	c, err := join("c", "any.size", EndpointRequest{Addr: wish})
	must(t, err)
	wantResolves(t, c.NetNS, "c.any.size", wish.String())
	must(t, h.Leave(ctx, containerID("c")))
	for want, er := range map[string]EndpointRequest{
		"invalid IPv4 address: fd52::9":            {Addr: six},
		"invalid IPv6 address: 10.52.0.9":          {Addr6: four},
		"Address already in use":                   {Addr6: six},
		"no configured subnet contains IP address": {Addr6: netip.MustParseAddr("fd53::9")},
		"invalid link local IP address: 10.52.0.9": {LinkLocal: []netip.Addr{four}},
	} {
		if _, err := join("c", "asked", er); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if _, err := join("c", "bridge", EndpointRequest{Addr6: six}); err == nil || !strings.HasSuffix(err.Error(), "user specified IP address is supported on user defined networks only") {
		t.Errorf("on the default bridge: %v", err)
	}
}

// Settings of the daemon apply to the default bridge and to which traffic containers accept.
func TestTheDaemonsOwnSettings(t *testing.T) {
	h := newTestHost(t)
	h.in("for f in /proc/sys/net/ipv6/conf/*/dad_transmits; do echo 30 > $f; done") // duplicate address detection would take half a minute
	start := func(tune func(*Config)) {
		h.stop()
		h.tune = tune
		h.start()
	}
	prefix, addr := netip.MustParsePrefix, netip.MustParseAddr
	start(func(c *Config) {
		c.IPv6, c.BIP6, c.FixedCIDR6, c.Direct, c.AcceptMark = true, prefix("fd54::9/64"), prefix("fd54::7:0/112"), true, "0x10/0xf0"
		c.DefaultGateways = []netip.Addr{addr("172.17.0.99")}
		c.AddressPools = []pool.Pool{{Base: prefix("fd55::/48"), Size: 56}}
	})
	web := h.join("web", map[string]string{"80/tcp": "8080", "81/tcp": "127.0.0.1:8081"}, "bridge")
	if ep := web.Endpoints[0]; ep.Addr6.String() != "fd54::7:0/64" || ep.Gateway6.String() != "fd54::9" || ep.Gateway.String() != "172.17.0.99" {
		t.Errorf("a container on the default bridge: %+v", ep)
	}
	h.network(network.CreateRequest{Name: "pooled", EnableIPv6: &yes})
	if n, err := h.Inspect(context.Background(), "pooled"); err != nil || n.IPAM.Config[1].Subnet != prefix("fd55::/56") || !n.IPAM.Config[0].Subnet.Addr().Is4() {
		t.Errorf("a subnet of the daemon's pool: %+v, %v", n.IPAM, err)
	}
	h.routedTo("bridge")
	for _, port := range []int{80, 81, 82} {
		echo(t, web.NetNS, "tcp", port)
	}
	own := web.Endpoints[0].Addr6
	reaches(t, "a published port, directly", h.outside, "tcp", within(own, 80), outsideAddr6)
	blocked(t, "another port", h.outside, "tcp", within(own, 82))
	h.in("nft add table ip6 marks; nft add chain ip6 marks in '{ type filter hook prerouting priority -300; }'; nft add rule ip6 marks in tcp dport 82 meta mark set 0x1f")
	reaches(t, "another port, with the mark", h.outside, "tcp", within(own, 82), outsideAddr6)
	must(t, h.Leave(context.Background(), containerID("web")))

	start(func(c *Config) { c.IPv6, c.BIP6, c.BIP = true, prefix("fd57::1/64"), prefix("10.57.0.1/24") })
	if got := h.in("ip -o addr show docker0 scope global"); strings.Count(got, "inet") != 2 || !strings.Contains(got, "fd57::1") || !strings.Contains(got, "10.57.0.1") {
		t.Errorf("addresses of the default bridge after they were changed:\n%s", got)
	}
	start(func(c *Config) { c.IPv6, c.NoRules6 = true, true })
	if got := h.in("nft list tables"); strings.Contains(got, "ip6 skep-bridge") || !strings.Contains(got, "ip skep-bridge") {
		t.Errorf("without rules for IPv6 there are\n%s", got)
	}
	web = h.join("web", map[string]string{"80/tcp": "8080"}, "bridge")
	echo(t, web.NetNS, "tcp", 80)
	reaches(t, "without rules for IPv6", h.outside, "tcp", "["+hostAddr6+"]:8080", "")
	reaches(t, "with those for IPv4", h.outside, "tcp", hostAddr+":8080", outsideAddr)
	must(t, h.Leave(context.Background(), containerID("web")))

	start(func(c *Config) {})
	if n, err := h.Inspect(context.Background(), "bridge"); err != nil || n.EnableIPv6 || len(n.IPAM.Config) != 1 {
		t.Errorf("default bridge = %+v, %v; want IPv6 disabled", n, err)
	}
	for want, tune := range map[string]func(*Config){
		"invalid firewall mark": func(c *Config) { c.AcceptMark = "x" },
		"an IPv6 address with":  func(c *Config) { c.IPv6, c.BIP6 = true, prefix("10.0.0.1/24") },
		"an IPv6 range within":  func(c *Config) { c.IPv6, c.BIP6, c.FixedCIDR6 = true, prefix("fd54::9/64"), prefix("fd56::/64") },
		"invalid address pool":  func(c *Config) { c.AddressPools = []pool.Pool{{Base: prefix("fd55::/48"), Size: 127}} },
	} {
		c := Config{Dir: t.TempDir(), ExecDir: t.TempDir()}
		tune(&c)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
