package control

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// ipam returns a request for subnets, each with a gateway, a range or a reserved address.
func ipam(parts ...string) *network.IPAM {
	out := &network.IPAM{}
	for _, part := range parts {
		var c network.IPAMConfig
		for _, word := range strings.Fields(part) {
			key, value, _ := strings.Cut(word, "=")
			switch key {
			case "gateway":
				c.Gateway = netip.MustParseAddr(value)
			case "range":
				c.IPRange = netip.MustParsePrefix(value)
			case "aux":
				c.AuxAddress = map[string]netip.Addr{"host": netip.MustParseAddr(value)}
			default:
				c.Subnet = netip.MustParsePrefix(word)
			}
		}
		out.Config = append(out.Config, c)
	}
	return out
}

// TestAddressesOfANetwork checks that the IPAM configuration is stored unchanged, or refused with the
// reason.
func TestAddressesOfANetwork(t *testing.T) {
	s := newSwarm(t)
	a, no := s.apis["m2"], false
	for i, c := range []struct {
		r    network.CreateRequest
		want string
	}{
		{network.CreateRequest{IPAM: ipam("10.1.0.0/24 aux=10.1.0.9", "10.2.0.0/24 range=10.2.0.128/25 gateway=10.2.0.7", "fd01::/64 aux=fd01::9")}, "two reserved addresses (--aux-address) have one name"},
		{network.CreateRequest{IPAM: ipam("10.1.0.0/24 aux=10.1.0.9", "10.2.0.0/24 range=10.2.0.128/25 gateway=10.2.0.7", "fd01::/64")}, ""},
		{network.CreateRequest{IPAM: ipam("10.3.0.0/24 aux=10.1.0.9")}, "no matching subnet for aux-address 10.1.0.9"},
		{network.CreateRequest{IPAM: ipam("aux=10.1.0.9")}, "every ip-range or gateway must have a corresponding subnet"},
		{network.CreateRequest{IPAM: ipam("10.3.0.0/24", "10.3.0.128/25")}, "the subnets 10.3.0.0/24 and 10.3.0.128/25 overlap"},
		{network.CreateRequest{IPAM: ipam("10.3.0.0/24", "fd03::/121")}, "fd03::/121 is too small: each IPv4 address of the network needs one in it"},
		{network.CreateRequest{IPAM: ipam("fd03::/64 range=fd03::100/120")}, "the range fd03::100/120 must begin where its subnet fd03::/64 does"},
		{network.CreateRequest{IPAM: ipam("fd03::/64", "fd04::/64")}, "a swarm's network can have only one IPv6 subnet, because each IPv6 address is derived from an IPv4 address"},
		{network.CreateRequest{IPAM: ipam("fd03::/64"), EnableIPv6: &no}, "the subnet fd03::/64 is an IPv6 subnet, but IPv6 is disabled for the network"},
		{network.CreateRequest{IPAM: ipam("::ffff:10.1.0.0/120")}, "the subnet ::ffff:10.1.0.0/120 is an IPv4-mapped IPv6 address"},
		{network.CreateRequest{IPAM: &network.IPAM{Options: map[string]string{"a": "b"}}}, ""}, // the driver interprets them
		{network.CreateRequest{IPAM: ipam("0.0.0.0/22", "10.3.0.0/24", "0.0.0.0/22", "::/80")}, ""},
		{network.CreateRequest{IPAM: ipam("0.0.0.0/0")}, ""},
		{network.CreateRequest{IPAM: ipam("0.0.0.0/30")}, "the subnet 0.0.0.0/30 must have a prefix of 8 to 29 bits"},
		{network.CreateRequest{IPAM: ipam("fd03::/64"), Options: map[string]string{"com.docker.network.enable_ipv6": "false"}},
			"the subnet fd03::/64 is an IPv6 subnet, but IPv6 is disabled for the network"},
		{network.CreateRequest{IPAM: ipam("::/32")}, fmt.Sprintf("the subnet ::/32 is larger than each of the swarm's address pools [%s]", cluster.UniqueLocal(s.store.View().Cluster().ID))},
		{network.CreateRequest{IPAM: ipam("0.0.0.0/24 gateway=0.0.0.1")}, "invalid subnet 0.0.0.0/24: it stands for any of its size, which cannot have a range, a gateway or an auxiliary address"},
		{network.CreateRequest{IPAM: &network.IPAM{Driver: "phone", Config: ipam("0.0.0.0/24").Config}}, "the subnet 0.0.0.0/24 stands for any of its size, which the IPAM driver phone cannot be asked for: leave it out, and the driver chooses one"},
	} {
		c.r.Name = fmt.Sprint("n", i)
		_, err := a.Networks.Create(t.Context(), c.r)
		if got := fmt.Sprint(err); got != c.want && (err != nil || c.want != "") {
			t.Errorf("%+v: %s, want %q", c.r.IPAM, got, c.want)
		}
	}
	n, err := a.Networks.Get(t.Context(), "n1")
	if err != nil || !n.EnableIPv6 || len(n.IPAM.Config) != 3 {
		t.Fatalf("%+v, %v", n, err)
	}
	if c := n.IPAM.Config; c[0].AuxAddress["host"].String() != "10.1.0.9" || c[1].IPRange.String() != "10.2.0.128/25" || c[1].Gateway.String() != "10.2.0.7" {
		t.Errorf("%+v", c)
	}
	// The allocator would assign a subnet 0.0.0.0/22 of the spec as it is.
	sized := s.store.View().NetworkByName("n11")
	if c := sized.Spec.IPAMOptions.Configs; len(c) != 1 || c[0].Subnet.String() != "10.3.0.0/24" || fmt.Sprint(sized.Sizes) != "[0.0.0.0/22 0.0.0.0/22 ::/80]" {
		t.Errorf("unexpected IPAM configs %+v or requested sizes %v", c, sized.Sizes)
	}
}

// TestAddressesInUse: inspect tells how many of a network's addresses are left.
func TestAddressesInUse(t *testing.T) {
	s := newSwarm(t)
	at := func(a string) netip.Addr { return netip.MustParseAddr(a) }
	four, six := netip.MustParsePrefix("10.1.0.0/24"), netip.MustParsePrefix("fd01::/64")
	s.propose(t,
		store.Networks.Create(&cluster.Network{ID: "net", Subnet: four, Gateway: at("10.1.0.1"), More: []cluster.Subnet{{Prefix: six, Gateway: at("fd01::1")}},
			Reserved: map[string]netip.Addr{"host": at("10.1.0.200")},
			Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "net"}, DriverConfiguration: &swarm.Driver{Name: "overlay"},
				IPAMOptions: &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: four, Range: netip.MustParsePrefix("10.1.0.128/25")}}}}}),
		store.CreateTask(&cluster.Task{ID: "up", Status: cluster.Status{State: cluster.StateRunning}, Networks: []cluster.Attachment{{NetworkID: "net", Addr: at("10.1.0.130")}}}),
		store.CreateTask(&cluster.Task{ID: "gone", Status: cluster.Status{State: cluster.StateShutdown}, Networks: []cluster.Attachment{{NetworkID: "net", Addr: at("10.1.0.131")}}}))
	n, err := s.apis["m2"].Networks.Get(t.Context(), "net")
	if err != nil || n.Status == nil {
		t.Fatalf("%+v, %v", n, err)
	}
	// In use: the first and the last address, the gateway, a reserved one and a task's. Three are in the
	// range.
	if got := n.Status.IPAM.Subnets[four]; got.IPsInUse != 5 || got.DynamicIPsAvailable != 128-3 {
		t.Errorf("%s: %+v", four, got)
	}
	if got := n.Status.IPAM.Subnets[six]; got.IPsInUse != 5 || got.DynamicIPsAvailable != 1<<64-5 {
		t.Errorf("%s: %+v", six, got)
	}
}
