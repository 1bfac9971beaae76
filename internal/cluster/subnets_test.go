package cluster

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"
)

func subnetsOf(prefixes ...string) (s Subnets) {
	for _, p := range prefixes {
		s = append(s, Subnet{Prefix: netip.MustParsePrefix(p)})
	}
	return s
}

// TestIPv4AndIPv6AddressesArePaired checks that each IPv4 address of a network is paired with exactly one
// IPv6 address.
func TestIPv4AndIPv6AddressesArePaired(t *testing.T) {
	for _, c := range []struct {
		in        Subnets
		four, six string
	}{
		{subnetsOf("10.0.1.0/24", "fd00:1::/64"), "10.0.1.16", "fd00:1::10"},
		{subnetsOf("fd00:1::/64", "10.0.0.0/8"), "10.1.2.3", "fd00:1::1:203"},
		{subnetsOf("10.0.1.0/24", "fd00::/64", "10.9.0.0/25"), "10.9.0.5", "fd00::105"},
		{subnetsOf("10.0.1.128/25", "2001:db8::8000/113"), "10.0.1.130", "2001:db8::8002"},
		{subnetsOf("10.0.1.0/24"), "10.0.1.2", ""},
		{subnetsOf("10.0.1.0/24", "fd00::/64"), "10.0.2.2", ""},
	} {
		six := c.in.IPv6For(netip.MustParseAddr(c.four))
		if c.six == "" {
			if six.IsValid() {
				t.Errorf("%v: IPv6For(%s) = %s, want none", c.in, c.four, six)
			}
			continue
		}
		if six.String() != c.six || c.in.IPv4For(six).String() != c.four {
			t.Errorf("%v: IPv6For(%s) = %s, which maps back to %s; want the expected pair", c.in, c.four, six, c.in.IPv4For(six))
		}
	}
	in := subnetsOf("10.0.1.0/24", "fd00::/64")
	for _, none := range []string{"fd00::100", "fd00::1:0:0:5", "fd01::5", "10.0.1.5"} {
		if a := in.IPv4For(netip.MustParseAddr(none)); a.IsValid() {
			t.Errorf("IPv4For(%s) = %s, want none", none, a)
		}
	}
	if subnetsOf("10.0.1.0/24", "fd00::/121").Fits() || !subnetsOf("10.0.1.0/24", "fd00::/120").Fits() ||
		subnetsOf("10.0.1.0/24", "10.0.2.0/24", "fd00::/120").Fits() {
		t.Error("Fits accepts an IPv6 subnet that is too small, or rejects one that is large enough")
	}
}

// TestSubnetEncodingKeepsAllFields guards against an embedded address type taking over the encoding of the
// struct.
func TestSubnetEncodingKeepsAllFields(t *testing.T) {
	in := Subnet{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParseAddr("10.0.0.1")}
	b, err := json.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	var out Subnet
	if err := json.Unmarshal(b, &out); err != nil || !reflect.DeepEqual(in, out) {
		t.Errorf("%s is read as %v: %v", b, out, err)
	}
}
