package allocate

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func six(s *swarm.NetworkSpec) { s.IPv6Enabled = true }

// configs returns subnets with or without a range.
func configs(pairs ...[2]string) func(*swarm.NetworkSpec) {
	return func(s *swarm.NetworkSpec) {
		s.IPAMOptions = &swarm.IPAMOptions{}
		for _, p := range pairs {
			c := swarm.IPAMConfig{Subnet: netip.MustParsePrefix(p[0])}
			if p[1] != "" {
				c.Range = netip.MustParsePrefix(p[1])
			}
			s.IPAMOptions.Configs = append(s.IPAMOptions.Configs, c)
		}
	}
}

// TestSubnetsOfBothFamilies checks that a network with IPv6 gets a subnet of the swarm's default range, or
// of the pools that the swarm was created with.
func TestSubnetsOfBothFamilies(t *testing.T) {
	g := newStage(t)
	g.network("a", six)
	g.settle()
	g.network("b", six)
	g.network("c", six, configs([2]string{"fd00:7::/64", ""}))
	g.network("four")
	g.settle()
	own := cluster.UniqueLocal("c")
	if own.Bits() != 48 || own.Addr().As16()[0] != 0xfd {
		t.Errorf("the swarm's own range is %s", own)
	}
	of := func(id string) string { return g.s.View().Network(id).Subnets().IPv6().Prefix.String() }
	second := own.Addr().As16()
	second[7] = 1
	for id, want := range map[string]string{
		"a": netip.PrefixFrom(own.Addr(), 64).String(), "b": netip.PrefixFrom(netip.AddrFrom16(second), 64).String(),
		"c": "fd00:7::/64", "four": netip.Prefix{}.String(),
	} {
		if got := of(id); got != want {
			t.Errorf("network %s has %s, want %s", id, got, want)
		}
	}
	c := *g.s.View().Cluster()
	c.DefaultAddrPool = []netip.Prefix{netip.MustParsePrefix("2001:db8:1::/63")}
	g.apply(store.PutCluster(&c))
	for i, want := range []string{"2001:db8:1::/64", "2001:db8:1:1::/64", netip.Prefix{}.String()} {
		id := fmt.Sprint("p", i)
		g.network(id, six)
		g.settle()
		if got := of(id); got != want {
			t.Errorf("network %s has %s, want %s", id, got, want)
		}
	}
	if why := g.s.View().Network("p2").AllocErr; why != "could not find an available, non-overlapping IPv6 address pool among the defaults to assign to the network" {
		t.Error(why)
	}
}

// TestSeveralSubnets checks that addresses come from all subnets of a network, within their ranges, and
// that reserved addresses are skipped.
func TestSeveralSubnets(t *testing.T) {
	g := newStage(t)
	spec := &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "back"}}
	configs([2]string{"10.9.0.0/29", ""}, [2]string{"10.8.0.0/24", "10.8.0.64/30"}, [2]string{"fd00::/64", ""})(spec)
	g.apply(store.Networks.Create(&cluster.Network{ID: "back", Spec: spec, Reserved: map[string]netip.Addr{
		"printer": netip.MustParseAddr("10.9.0.3"), "router": netip.MustParseAddr("fd00::4"),
	}}))
	g.service("web", in("back"), dnsrr)
	g.settle()
	var got []string
	for i := range 8 {
		id := fmt.Sprint("t", i)
		g.task(id, "web")
		g.settle()
		got = append(got, g.addrs(id)...)
	}
	slices.Sort(got)
	// .1 is the gateway, .3 is reserved for the printer, .4 is paired with fd00::4.
	want := []string{"10.8.0.64", "10.8.0.65", "10.8.0.66", "10.8.0.67", "10.9.0.2", "10.9.0.5", "10.9.0.6"}
	if !slices.Equal(got, want) {
		t.Errorf("%v\nwant %v", got, want)
	}
	for wanted, has := range map[string]string{"10.9.0.3": "10.9.0.3", "fd00::4": "10.9.0.4"} {
		id := "of " + wanted
		g.apply(store.CreateTask(&cluster.Task{ID: id, Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateNew},
			Attach: &cluster.Attach{NetworkID: "back", ContainerID: id, Wanted: netip.MustParseAddr(wanted)}}))
		g.settle()
		if a := g.addrs(id); len(a) != 1 || a[0] != has {
			t.Errorf("the task that requests %s got %v: %s", wanted, a, g.s.View().Task(id).Status.Err)
		}
	}
}

// TestSubnetsOfARequestedSize: a network whose user gave only sizes gets free subnets of
// them from the swarm's address pools, beside those that its spec names.
func TestSubnetsOfARequestedSize(t *testing.T) {
	g := newStage(t)
	c := *g.s.View().Cluster()
	c.DefaultAddrPool = []netip.Prefix{netip.MustParsePrefix("10.5.0.0/22"), netip.MustParsePrefix("10.8.0.0/16"), netip.MustParsePrefix("2001:db8::/60")}
	g.apply(store.PutCluster(&c))
	create := func(id string, change func(*swarm.NetworkSpec), sizes ...string) {
		spec := &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: id}}
		change(spec)
		n := &cluster.Network{ID: id, Spec: spec}
		for _, size := range sizes {
			n.Sizes = append(n.Sizes, netip.MustParsePrefix(size))
		}
		g.apply(store.Networks.Create(n))
		g.settle()
	}
	none := func(*swarm.NetworkSpec) {}
	for _, net := range []struct {
		id     string
		change func(*swarm.NetworkSpec)
		sizes  []string
		want   string
	}{
		{"default", none, nil, "[10.5.0.0/24]"},
		{"small", none, []string{"0.0.0.0/26"}, "[10.5.1.0/26]"},
		{"after the small one", none, nil, "[10.5.2.0/24]"},
		{"larger than the first pool", none, []string{"0.0.0.0/20"}, "[10.8.0.0/20]"},
		{"any size", none, []string{"0.0.0.0/0"}, "[10.5.3.0/24]"},
		{"beside a named one", configs([2]string{"10.8.16.0/24", ""}), []string{"0.0.0.0/25", "0.0.0.0/25"}, "[10.8.16.0/24 10.5.1.128/25 10.8.17.0/25]"},
		{"of both families", six, []string{"::/62", "0.0.0.0/27"}, "[10.5.1.64/27 2001:db8::/62]"},
		{"of IPv6 alone", six, []string{"::/80"}, "[10.8.18.0/24 2001:db8:0:4::/80]"},
		{"full", none, []string{"0.0.0.0/16"}, "[]"},
	} {
		create(net.id, net.change, net.sizes...)
		if got := fmt.Sprint(prefixes(g.s.View().Network(net.id))); got != net.want {
			t.Errorf("%s: %s, want %s", net.id, got, net.want)
		}
	}
	if why := g.s.View().Network("full").AllocErr; why != "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network" {
		t.Error(why)
	}
}

func TestAutomaticSubnetsAvoidTheHosts(t *testing.T) {
	parse := func(all ...string) (out []netip.Prefix) {
		for _, p := range all {
			out = append(out, netip.MustParsePrefix(p))
		}
		return out
	}
	for name, c := range map[string]struct {
		pools []netip.Prefix
		nodes [][]netip.Prefix
		want  string
	}{
		"hosts elsewhere":        {nil, [][]netip.Prefix{parse("192.168.1.0/24", "10.0.1.0/24")}, "10.236.0.0/24"},
		"Docker's pool by name":  {parse("10.0.0.0/8"), nil, "10.236.0.0/24"},
		"subnets of two nodes":   {nil, [][]netip.Prefix{parse("10.236.0.0/24"), parse("10.236.1.128/25")}, "10.236.2.0/24"},
		"a cloud's route":        {nil, [][]netip.Prefix{parse("10.224.0.0/12")}, "10.192.0.0/24"},
		"the upper half":         {nil, [][]netip.Prefix{parse("10.128.0.0/9")}, "10.64.0.0/24"},
		"routes of a VPN":        {nil, [][]netip.Prefix{parse("0.0.0.0/1", "10.0.0.0/8", "10.236.0.2/32")}, "10.236.1.0/24"},
		"a pool within the LAN":  {parse("10.0.0.0/20"), [][]netip.Prefix{parse("10.0.0.0/16", "10.0.0.2/32")}, "10.0.1.0/24"},
		"a second pool":          {parse("10.0.0.0/20", "10.9.0.0/16"), [][]netip.Prefix{parse("10.0.0.0/16")}, "10.9.0.0/24"},
		"a host in every subnet": {parse("10.0.0.0/24"), [][]netip.Prefix{parse("10.0.0.2/32")}, "10.0.0.0/24"},
	} {
		g := newStage(t)
		swarmObject := *g.s.View().Cluster()
		swarmObject.DefaultAddrPool = c.pools
		g.apply(store.PutCluster(&swarmObject))
		for i, subnets := range c.nodes {
			g.apply(store.Nodes.Create(&cluster.Node{ID: fmt.Sprint("n", i), Spec: &swarm.NodeSpec{}, HostSubnets: swarmObject.InPools(subnets)}))
		}
		g.network("a")
		g.settle()
		if got := g.s.View().Network("a").Subnet.String(); got != c.want {
			t.Errorf("%s: subnet %s, want %s", name, got, c.want)
		}
	}
}

func TestIngressNetworkIsLargerOnlyInTheDefaultPool(t *testing.T) {
	for _, c := range []struct {
		pool, avoid, ipv6, want string
		bits                    uint32
	}{
		{pool: "10.0.0.0/8", want: "10.236.0.0/20"},
		{pool: "10.0.0.0/8", avoid: "10.0.0.0/8, 10.236.0.2,10.236.16.0/24", want: "10.236.32.0/20"},
		{pool: "10.0.0.0/8", ipv6: "fd00::/120", want: "10.236.0.0/24"},
		{pool: "10.20.0.0/16", want: "10.20.0.0/24"},
		{pool: "10.20.0.0/16", bits: 26, want: "10.20.0.0/26"},
		{pool: "10.20.0.0/16", avoid: "10.16.0.0/12,10.20.0.2", want: "10.20.1.0/24"},
		{pool: "10.20.0.0/16", bits: 24, want: "10.20.0.0/24"},
		{pool: "10.20.0.0/23", want: "10.20.0.0/24"},
	} {
		g := newStage(t)
		swarmObject := *g.s.View().Cluster()
		swarmObject.DefaultAddrPool, swarmObject.SubnetSize = []netip.Prefix{netip.MustParsePrefix(c.pool)}, c.bits
		swarmObject.Spec = &swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{"skep.avoid-subnets": c.avoid}}}
		g.apply(store.PutCluster(&swarmObject))
		if c.ipv6 != "" {
			g.network("in", ingress, subnet(c.ipv6))
		} else {
			g.network("in", ingress)
		}
		g.settle()
		if got := g.s.View().Network("in").Subnet.String(); got != c.want {
			t.Errorf("%+v: subnet %s", c, got)
		}
	}
}
