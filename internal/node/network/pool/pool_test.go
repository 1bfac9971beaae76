package pool

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func prefixes(in ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, p := range in {
		out = append(out, netip.MustParsePrefix(p))
	}
	return out
}

func TestFree(t *testing.T) {
	for _, c := range []struct {
		used []string
		want string
	}{
		{nil, "172.17.0.0/16"},
		{[]string{"172.17.0.0/16"}, "172.18.0.0/16"},
		{[]string{"172.17.200.0/24", "172.18.0.0/15"}, "172.20.0.0/16"}, // the host has routes to these
		{[]string{"172.16.0.0/12"}, "192.168.0.0/20"},
		{[]string{"172.16.0.0/12", "192.168.1.0/24"}, "192.168.16.0/20"},
		{[]string{"172.16.0.0/12", "192.168.0.0/16"}, ""},
		{[]string{"fd00::/8"}, "172.17.0.0/16"},
	} {
		got, err := Free(Docker(), false, prefixes(c.used...))
		if c.want == "" {
			if err == nil || err.Error() != "all predefined address pools have been fully subnetted" {
				t.Errorf("%v: %v, %v", c.used, got, err)
			}
		} else if err != nil || got.String() != c.want {
			t.Errorf("%v: %v, %v; want %s", c.used, got, err, c.want)
		}
	}
	// A pool at the very end of the address space ends there.
	for _, end := range []string{"255.255.255.0/24", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ff00/120"} {
		p := netip.MustParsePrefix(end)
		if _, err := Free([]Pool{{p, p.Bits() + 1}}, p.Addr().Is6(), prefixes(end)); err == nil {
			t.Errorf("%s: a subnet beyond the last address", end)
		}
	}
	six := append(Docker(), Pool{netip.MustParsePrefix("fd00::/48"), 64}, Pool{netip.MustParsePrefix("fd01::/16"), 64})
	for used, want := range map[string]string{"fd00::/64": "fd00:0:0:1::/64", "fd00:0:0:0::5/128": "fd00:0:0:1::/64",
		"172.16.0.0/12": "fd00::/64", "fd00::/47": "fd01::/64", "fd00::/8": ""} { // also where 2^48 subnets are in use
		if got, err := Free(six, true, prefixes(used)); (err == nil) != (want != "") || err == nil && got.String() != want {
			t.Errorf("IPv6 with %s in use: %v, %v; want %s", used, got, err, want)
		}
	}
}

// Each host has its own IPv6 pool, which is the same at each start and differs from other hosts'.
func TestEachHostHasItsOwnIPv6Pool(t *testing.T) {
	a, b := Own("a"), Own("b")
	if a != Own("a") || a.Base == b.Base || a.Base.Bits() != 48 || a.Size != 64 || !netip.MustParsePrefix("fd00::/8").Overlaps(a.Base) {
		t.Errorf("%v, %v", a, b)
	}
}

func TestPick(t *testing.T) {
	r := Subnet{Prefix: netip.MustParsePrefix("10.1.0.0/29"), Gateway: netip.MustParseAddr("10.1.0.1"),
		Aux: map[string]netip.Addr{"router": netip.MustParseAddr("10.1.0.3")}}
	taken := map[netip.Addr]bool{}
	var got []string
	for {
		a, err := r.Pick(taken, netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		if !a.IsValid() {
			break
		}
		if taken[a] {
			t.Fatalf("%s given twice", a)
		}
		taken[a] = true
		got = append(got, a.String())
	}
	if diff := cmp.Diff([]string{"10.1.0.2", "10.1.0.4", "10.1.0.5", "10.1.0.6"}, got); diff != "" {
		t.Error(diff)
	}
	delete(taken, netip.MustParseAddr("10.1.0.4"))
	for want, ok := range map[string]bool{"10.1.0.4": true, "10.1.0.3": true, "10.1.0.2": false, "10.1.0.1": false,
		"10.1.0.0": false, "10.1.0.7": false, "10.1.0.8": false, "fd00::1": false} {
		if _, err := r.Pick(taken, netip.MustParseAddr(want)); (err == nil) != ok {
			t.Errorf("%s: %v", want, err)
		}
	}
	r.Range = netip.MustParsePrefix("10.1.0.4/31")
	if a, err := r.Pick(map[netip.Addr]bool{}, netip.Addr{}); err != nil || a.String() != "10.1.0.4" {
		t.Errorf("in a range: %v, %v", a, err)
	}
}

// An IPv6 subnet has no broadcast address.
func TestPickIPv6(t *testing.T) {
	r := Subnet{Prefix: netip.MustParsePrefix("fd00::/126"), Gateway: First(netip.MustParsePrefix("fd00::/126"))}
	taken := map[netip.Addr]bool{}
	for _, want := range []string{"fd00::2", "fd00::3", "invalid IP"} {
		a, err := r.Pick(taken, netip.Addr{})
		if err != nil || a.String() != want {
			t.Errorf("%s, %v; want %s", a, err, want)
		}
		taken[a] = true
	}
}

func TestUse(t *testing.T) {
	one := func(s string) map[netip.Addr]bool { return map[netip.Addr]bool{netip.MustParseAddr(s): true} }
	for _, c := range []struct {
		s          Subnet
		taken      map[netip.Addr]bool
		used, free uint64
	}{
		{Subnet{Prefix: netip.MustParsePrefix("172.16.0.0/16"), Gateway: netip.MustParseAddr("172.16.0.1")}, one("172.16.0.2"), 4, 65532},
		{Subnet{Prefix: netip.MustParsePrefix("172.16.0.0/16"), Gateway: netip.MustParseAddr("172.16.0.1"), Range: netip.MustParsePrefix("172.16.1.0/24"),
			Aux: namedAddr("a", "172.16.1.9")}, one("172.16.1.7"), 5, 254},
		{Subnet{Prefix: netip.MustParsePrefix("10.0.0.0/31")}, one("10.0.0.0"), 1, 1},
		{Subnet{Prefix: netip.MustParsePrefix("fd00::/96"), Gateway: netip.MustParseAddr("fd00::1")}, one("fd00::2"), 3, 1<<32 - 3},
		{Subnet{Prefix: netip.MustParsePrefix("fd00::/64")}, nil, 1, 1<<64 - 1},
		{Subnet{Prefix: netip.MustParsePrefix("fd00::/56"), Gateway: netip.MustParseAddr("fd00::1")}, nil, 2, 1<<64 - 1},
	} {
		if used, free := c.s.Use(c.taken); used != c.used || free != c.free {
			t.Errorf("%+v: %d used, %d free; want %d and %d", c.s, used, free, c.used, c.free)
		}
	}
}

func namedAddr(name, a string) map[string]netip.Addr {
	return map[string]netip.Addr{name: netip.MustParseAddr(a)}
}
