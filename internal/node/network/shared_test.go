//go:build root

package network

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
)

// lan creates a parent interface, lan0, with the host itself behind it at 10.60.0.1 and fd60::1.
func (h *testHost) lan() {
	h.t.Helper()
	h.in(`ip link add lan0 type veth peer name lan1; ip link set lan0 up; ip link set lan1 up
		echo 0 > /proc/sys/net/ipv6/conf/lan1/disable_ipv6
		ip addr add 10.60.0.1/24 dev lan1; ip addr add fd60::1/64 dev lan1 nodad`)
	echo(h.t, h.ns, "tcp", 80)
}

// onLan returns a request for a macvlan or ipvlan network.
func onLan(name, driver string, options ...string) network.CreateRequest {
	req := network.CreateRequest{Name: name, Driver: driver, EnableIPv6: &yes, Options: map[string]string{hostnet.OptParent: "lan0"}, IPAM: &network.IPAM{Config: []network.IPAMConfig{
		{Subnet: netip.MustParsePrefix("10.60.0.0/24"), Gateway: netip.MustParseAddr("10.60.0.1"), IPRange: netip.MustParsePrefix("10.60.0.128/25")},
		{Subnet: netip.MustParsePrefix("fd60::/64"), Gateway: netip.MustParseAddr("fd60::1"), IPRange: netip.MustParsePrefix("fd60::8:0/112")}}}}
	for _, o := range options {
		key, value, _ := strings.Cut(o, "=")
		req.Options[key] = value
	}
	return req
}

// macvlan containers are on the host's link with their own addresses, and reach each other if the mode
// allows it.
func TestMacvlan(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.lan()
	h.in("ip link set lan0 down") // its first container brings it up
	for _, mode := range []string{"bridge", "private", "passthru"} {
		name := "lan-" + mode
		h.network(onLan(name, hostnet.DriverMacvlan, hostnet.OptMacvlanMode+"="+mode))
		a := h.join("a", map[string]string{"80/tcp": "8080"}, name)
		own := a.Endpoints[0]
		if own.Addr.String() != "10.60.0.128/24" || own.Addr6.String() != "fd60::8:0/64" || own.Gateway.String() != "10.60.0.1" {
			t.Errorf("%s: %+v", mode, own)
		}
		reaches(t, mode+": the link", a.NetNS, "tcp", "10.60.0.1:80", own.Addr.Addr().String())
		reaches(t, mode+": the link", a.NetNS, "tcp", "[fd60::1]:80", own.Addr6.Addr().String())
		if len(a.Ports) > 0 {
			t.Errorf("%s: ports of the host: %+v", mode, a.Ports)
		}
		if mode != "passthru" {
			b := h.join("b", nil, name)
			echo(t, b.NetNS, "tcp", 80)
			for _, six := range hostnet.Families {
				wantReachable(t, mode+": a neighbour", mode == "bridge", a.NetNS, within(b.Endpoints[0].addr(six), 80))
			}
			if got := addrsOf(t, a.NetNS, "b", 1); len(got) != 1 || got[0] != b.Endpoints[0].Addr.Addr().String() {
				t.Errorf("%s: b is found at %s", mode, got)
			}
			must(t, h.Leave(ctx, containerID("b")))
		} else if _, err := h.Create(ctx, network.CreateRequest{Name: "second", Driver: hostnet.DriverMacvlan, Options: map[string]string{hostnet.OptParent: "lan0"}}); err == nil || !strings.HasSuffix(err.Error(), "is already using parent interface lan0 in mode passthru") {
			t.Errorf("beside passthru: %v", err)
		}
		must(t, h.Leave(ctx, containerID("a")))
		must(t, h.Remove(ctx, name))
	}
	if got := h.in("ip -br link"); !strings.Contains(got, "lan0") {
		t.Errorf("the host's own interface went with a network:\n%s", got)
	}
}

// A network without a parent is internal, and its dummy interface is deleted with it. A running
// container can be disconnected and connected again.
func TestMacvlanWithoutParent(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	before := h.in("ip -br link | wc -l")
	h.network(network.CreateRequest{Name: "closed", Driver: hostnet.DriverMacvlan})
	a, b := h.join("a", nil, "closed"), h.join("b", nil, "closed")
	echo(t, b.NetNS, "tcp", 80)
	reaches(t, "neighbour", a.NetNS, "tcp", at(b, 0, 80), a.Endpoints[0].Addr.Addr().String())
	must(t, h.Disconnect(ctx, containerID("a"), "closed", false))
	if got := h.inAt(a.NetNS, "ip -br link"); strings.Contains(got, "eth0") {
		t.Errorf("taken out: %s", got)
	}
	_, err := h.Connect(ctx, containerID("a"), EndpointRequest{Network: "closed"})
	must(t, err)
	reaches(t, "neighbour again", a.NetNS, "tcp", at(b, 0, 80), "")
	h.stop()
	h.start()
	must(t, h.Adopt(ctx, []string{containerID("a"), containerID("b")}))
	reaches(t, "neighbour after a restart", a.NetNS, "tcp", at(b, 0, 80), "")
	must(t, h.Leave(ctx, containerID("a")))
	must(t, h.Leave(ctx, containerID("b")))
	must(t, h.Remove(ctx, "closed"))
	if after := h.in("ip -br link | wc -l"); after != before {
		t.Errorf("interfaces before %s, after %s: %s", before, after, h.in("ip -br link"))
	}
}

// A parent that skep has created stays until the last network with it is removed.
func TestTheLastNetworkDeletesACreatedParent(t *testing.T) {
	h := newTestHost(t)
	const dummies = "ip -br link | grep -o '^dm-[0-9a-f]*' || true"
	h.network(network.CreateRequest{Name: "first", Driver: hostnet.DriverMacvlan})
	parent := strings.TrimSpace(h.in(dummies))
	h.network(onLan("second", hostnet.DriverMacvlan, hostnet.OptParent+"="+parent))
	for _, step := range [][2]string{{"first", parent}, {"second", ""}} {
		must(t, h.Remove(t.Context(), step[0]))
		if got := strings.TrimSpace(h.in(dummies)); got != step[1] {
			t.Errorf("after removing %s: the parent is %q, want %q", step[0], got, step[1])
		}
	}
}

// ipvlan works if the kernel has it. Otherwise the error names the module.
func TestIPvlan(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.lan()
	if !h.links.Shares(link.IPvlan) {
		if _, err := h.Create(ctx, onLan("x", hostnet.DriverIPvlan)); err == nil || !strings.Contains(err.Error(), "modprobe ipvlan") {
			t.Errorf("a kernel without ipvlan: %v", err)
		}
		return
	}
	for _, mode := range []string{"l2", "l3", "l3s"} {
		h.network(onLan(mode, hostnet.DriverIPvlan, hostnet.OptIPvlanMode+"="+mode))
		a, b := h.join("a", nil, mode), h.join("b", nil, mode)
		echo(t, b.NetNS, "tcp", 80)
		for _, six := range hostnet.Families {
			reaches(t, mode+": a neighbour", a.NetNS, "tcp", within(b.Endpoints[0].addr(six), 80), "")
		}
		if got := h.inAt(a.NetNS, "ip route show default"); strings.Contains(got, "via") != (mode == "l2") {
			t.Errorf("%s: %s", mode, got)
		}
		if mode == "l2" {
			reaches(t, mode+": the link", a.NetNS, "tcp", "10.60.0.1:80", a.Endpoints[0].Addr.Addr().String())
		}
		must(t, h.Leave(ctx, containerID("a")))
		must(t, h.Leave(ctx, containerID("b")))
		must(t, h.Remove(ctx, mode))
	}
}

// Errors of the drivers macvlan and ipvlan have Docker's words.
func TestSharedErrors(t *testing.T) {
	h := newTestHost(t)
	h.lan()
	for option, want := range map[string]string{
		hostnet.OptMacvlanMode + "=l2":   "requested macvlan mode 'l2' is not valid, 'bridge' mode is the macvlan driver default",
		hostnet.OptParent + "=lo":        "loopback interface is not a valid macvlan parent link",
		hostnet.OptParent + "=nosuch":    "invalid subinterface vlan name nosuch, example formatting is eth0.10",
		hostnet.OptParent + "=lan0.x":    "unable to parse a valid vlan id from: x (ex. eth0.10 for vlan 10)",
		hostnet.OptParent + "=lan0.5000": "vlan id must be between 1-4094, received: 5000",
		hostnet.OptParent + "=nosuch.10": "-o parent interface was not found on the host: nosuch",
		hostnet.OptMTU + "=big":          "invalid value \"big\" for network option " + hostnet.OptMTU,
	} {
		if _, err := h.Create(context.Background(), onLan("x", hostnet.DriverMacvlan, option)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", option, err, want)
		}
	}
	if got, err := h.List(context.Background()); err != nil || len(got) != 3 {
		t.Errorf("left: %v, %v", got, err)
	}
}

// A config-only network cannot be removed while a network created from it exists.
func TestConfigOnly(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.lan()
	config := onLan("config", "")
	config.ConfigOnly, config.Labels = true, map[string]string{"a": "b"}
	h.network(config)
	from := &network.ConfigReference{Network: "config"}
	h.network(network.CreateRequest{Name: "real", Driver: hostnet.DriverMacvlan, ConfigFrom: from, Attachable: true})
	a := h.join("a", nil, "real")
	reaches(t, "the link", a.NetNS, "tcp", "10.60.0.1:80", "10.60.0.128")
	n, err := h.Inspect(ctx, "real")
	must(t, err)
	if n.ConfigFrom.Network != "config" || n.Options[hostnet.OptParent] != "lan0" || n.Labels["a"] != "b" || !n.EnableIPv6 {
		t.Errorf("%+v", n)
	}
	if n, err = h.Inspect(ctx, "config"); err != nil || !n.ConfigOnly || len(n.IPAM.Config) != 2 || n.Driver != "null" {
		t.Errorf("%+v, %v", n, err)
	}
	create := func(req network.CreateRequest) error { req.Name = "x"; _, err := h.Create(ctx, req); return err }
	_, joined := h.Join(ctx, h.request("b", nil, "config"))
	for want, err := range map[string]error{
		`configuration network "nosuch" does not exist`:                          create(network.CreateRequest{ConfigFrom: &network.ConfigReference{Network: "nosuch"}}),
		"a configuration network cannot depend on another configuration network": create(network.CreateRequest{ConfigOnly: true, ConfigFrom: from}),
		"configuration network can only contain network specific fields":         create(network.CreateRequest{ConfigOnly: true, Internal: true}),
		"user specified configurations are not supported if the network depends": create(network.CreateRequest{ConfigFrom: from, IPAM: subnet("10.1.0.0/24")}),
		"network driver options are not supported if the network depends":        create(network.CreateRequest{ConfigFrom: from, Options: map[string]string{"a": "b"}}),
		`configuration network "config" is in use`:                               h.Remove(ctx, "config"),
		"cannot create endpoint on configuration-only network":                   joined,
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	must(t, h.Leave(ctx, containerID("a")))
	must(t, h.Remove(ctx, "real"))
	must(t, h.Remove(ctx, "config"))
}

// Several subnets are used one after the other. A requested address selects its subnet.
func TestSeveralSubnets(t *testing.T) {
	h := newTestHost(t)
	h.lan()
	req := network.CreateRequest{Name: "many", Driver: hostnet.DriverMacvlan, Options: map[string]string{hostnet.OptParent: "lan0"}, IPAM: &network.IPAM{}}
	for i := range 2 {
		req.IPAM.Config = append(req.IPAM.Config, network.IPAMConfig{Subnet: netip.MustParsePrefix(fmt.Sprintf("10.61.%d.0/30", i))})
	}
	h.network(req)
	var got []string
	for i := range 2 {
		ep := h.join(fmt.Sprint("c", i), nil, "many").Endpoints[0]
		got = append(got, ep.Addr.String(), ep.Gateway.String())
	}
	if s := strings.Join(got, " "); s != "10.61.0.2/30 10.61.0.1 10.61.1.2/30 10.61.1.1" {
		t.Error(s)
	}
	wish := h.request("c2", nil, "many")
	wish.Endpoints[0].Addr = netip.MustParseAddr("10.61.1.2")
	if _, err := h.Join(context.Background(), wish); err == nil || !strings.Contains(err.Error(), "Address already in use") {
		t.Errorf("an address in use: got %v, want Address already in use", err)
	}
}
