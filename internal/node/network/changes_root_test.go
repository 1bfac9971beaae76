//go:build root

package network

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

// dualStack creates a network with the subnets 172.30.N.0/24 and fd30:N::/64.
func (h *testHost) dualStack(name string, n int) {
	h.t.Helper()
	h.network(network.CreateRequest{Name: name, IPAM: &network.IPAM{Config: []network.IPAMConfig{
		{Subnet: netip.MustParsePrefix(fmt.Sprintf("172.30.%d.0/24", n))}, {Subnet: netip.MustParsePrefix(fmt.Sprintf("fd30:%d::/64", n))}}}})
}

// joinAs is join for a request.
func (h *testHost) joinAs(req SandboxRequest) *Sandbox {
	h.t.Helper()
	sb, err := h.Join(h.t.Context(), req)
	must(h.t, err)
	h.t.Cleanup(func() { must(h.t, h.Leave(context.Background(), req.ContainerID)) })
	return sb
}

func TestNeighboursLearnANewMAC(t *testing.T) {
	h := newTestHost(t)
	h.dualStack("net", 1)
	peer := h.join("peer", nil, "net")
	// Without an announcement, the peer's entries stay wrong for longer than any timeout of the test.
	h.inAt(peer.NetNS, "for f in ipv4 ipv6; do echo 600000 >/proc/sys/net/$f/neigh/eth0/base_reachable_time_ms; done")
	for i, mac := range []string{"02:00:00:00:00:01", "02:00:00:00:00:02", ""} {
		req := h.request(fmt.Sprint("v", i), nil)
		req.Endpoints = []EndpointRequest{{Network: "net", MAC: mac, Addr: netip.MustParseAddr("172.30.1.9"), Addr6: netip.MustParseAddr("fd30:1::9")}}
		echo(t, h.joinAs(req).NetNS, "tcp", 80)
		for _, to := range []string{"172.30.1.9:80", "[fd30:1::9]:80"} {
			if _, err := call(peer.NetNS, "tcp", to, longTimeout/2); err != nil {
				t.Errorf("MAC %q: %v", mac, err)
			}
		}
		must(t, h.Leave(t.Context(), req.ContainerID))
	}
}

// TestContainersThatChangeTheirOwnNetwork connects and disconnects containers with CAP_NET_ADMIN.
func TestContainersThatChangeTheirOwnNetwork(t *testing.T) {
	h := newTestHost(t)
	h.dualStack("n1", 1)
	h.dualStack("n2", 2)
	const state = "ip route; ip -6 route show default; ip -o link | cut -d: -f2"

	down := h.join("down", nil, "n1", "n2")
	h.inAt(down.NetNS, "ip link set eth1 down")
	if err := h.Disconnect(t.Context(), containerID("down"), "n1", false); err != nil || strings.Contains(h.inAt(down.NetNS, state), "eth0") {
		t.Errorf("disconnect while the other interface is down: %v\n%s", err, h.inAt(down.NetNS, state))
	}

	for i, route := range []string{"ip route replace default via 172.30.2.200", "ip -6 route replace default via fd30:2::200"} {
		name := fmt.Sprint("own", i)
		own := h.join(name, nil, "n2")
		h.inAt(own.NetNS, route)
		before := h.inAt(own.NetNS, state)
		_, err := h.Connect(t.Context(), containerID(name), EndpointRequest{Network: "n1"})
		if got := h.inAt(own.NetNS, state); !errdefs.IsConflict(err) || got != before {
			t.Fatalf("connect after %s: %v\n%swant a conflict and\n%s", route, err, got, before)
		}
		_, err = h.Connect(t.Context(), containerID(name), EndpointRequest{Network: "n1", GwPriority: -1})
		must(t, err)
	}

	kept := h.join("kept", nil, "n1", "n2")
	h.inAt(kept.NetNS, "ip route replace default via 172.30.2.200")
	must(t, h.Disconnect(t.Context(), containerID("kept"), "n1", false))
	if got := h.inAt(kept.NetNS, state); !strings.Contains(got, "default via 172.30.2.200 ") || !strings.Contains(got, "default via fd30:2::1 ") {
		t.Errorf("want the container's own route for IPv4, and that of n2 for IPv6:\n%s", got)
	}
}

func TestDisabledIPv6StaysDisabled(t *testing.T) {
	h := newTestHost(t)
	h.dualStack("six", 1)
	req := h.request("four", nil)
	req.Endpoints = []EndpointRequest{{Network: "six", Opts: map[string]string{"com.docker.network.endpoint.sysctls": "net.ipv6.conf.IFNAME.disable_ipv6=1"}}}
	ep := h.joinAs(req).Endpoints[0]
	if named := h.store.lookup(ep.NetworkID, "four"); ep.Addr6.IsValid() || ep.Gateway6.IsValid() || len(named) != 1 {
		t.Errorf("an interface without IPv6 has %s, and its name %s", ep.Addr6, named)
	}

	off := map[string]string{hostnet.OptIPv6: "false"}
	six := &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("fd30:2::/64")}}}
	if _, err := h.Create(t.Context(), network.CreateRequest{Name: "off", Options: off, IPAM: six}); !errdefs.IsInvalidArgument(err) {
		t.Fatalf("an IPv6 subnet with %v: %v, want it refused", off, err)
	}
	h.cfg.Options = off
	if !h.store.network(h.network(network.CreateRequest{Name: "on", IPAM: six})).IPv6 {
		t.Error("the daemon's default has overruled a subnet of the request")
	}
}
