//go:build root

package network

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
)

// TestOperatorsBridgeGetsNoAddress: the default network takes its subnet and gateway from the addresses that
// the bridge has.
func TestOperatorsBridgeGetsNoAddress(t *testing.T) {
	h := newTestHost(t)
	h.stop()
	h.bridge = "br7"
	const addrs = "ip -o addr show br7 scope global | awk '{print $4}' | sort"
	h.in(`ip link add br7 type bridge; ip link set br7 addrgenmode none; ip link set br7 up
		echo 0 >/proc/sys/net/ipv6/conf/br7/disable_ipv6
		for a in 192.168.160.88/20 192.168.176.88/20; do ip addr add $a dev br7; done
		for a in fd07:1::88/56 fd07:2::88/56 fe80::88/64; do ip addr add $a dev br7 nodad; done`)
	before := h.in(addrs)
	start := func(four, six string) string {
		h.tune = func(c *Config) {
			c.IPv6, c.FixedCIDR, c.FixedCIDR6 = true, netip.MustParsePrefix(four), netip.MustParsePrefix(six)
		}
		if err := h.open(); err != nil {
			return err.Error()
		}
		h.run()
		defer h.stop()
		var got []string
		for _, s := range h.store.network("bridge").Subnets {
			got = append(got, fmt.Sprint(s.Prefix, " ", s.Gateway))
		}
		return strings.Join(got, ", ")
	}
	for _, c := range []struct {
		four, six, want string
		fresh           bool
	}{
		{"192.168.176.0/24", "fd07:1::/64", "192.168.176.0/20 192.168.176.88, fd07:1::/56 fd07:1::88", true},
		{"192.168.161.0/24", "fd07:2::/64", "192.168.160.0/20 192.168.160.88, fd07:2::/56 fd07:2::88", false},
		{"192.168.0.0/16", "fe80::/64", "192.168.160.0/20 192.168.160.88, fe80::/64 fe80::88", false},
		{"192.168.176.0/24", "fd07:3::/64", "--fixed-cidr-v6 fd07:3::/64 is in no subnet of the bridge br7", false},
		{"192.168.176.0/24", "fd07:1::/48", "--fixed-cidr-v6 fd07:1::/48 is in no subnet of the bridge br7", true},
		{"10.7.0.0/24", "fd07:1::/64", "192.168.160.0/20 192.168.160.88, fd07:1::/56 fd07:1::88", true},
	} {
		if c.fresh {
			must(t, os.RemoveAll(h.dir+"/state/networks"))
		}
		if got := start(c.four, c.six); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s and %s: %s, want %s", c.four, c.six, got, c.want)
		}
		if got := h.in(addrs); got != before {
			t.Fatalf("%s and %s: the bridge has\n%swant\n%s", c.four, c.six, got, before)
		}
	}
	if got := strings.Join(h.board.Warnings(), "\n"); !strings.Contains(got, "--fixed-cidr 10.7.0.0/24 has no effect") {
		t.Errorf("warnings about a range that does not fit: %q", got)
	}

	// A bridge without addresses gets them from the daemon, and again after a reboot.
	for _, reboot := range []string{"ip addr flush br7", "ip addr flush br7; ip addr add 192.168.160.88/20 dev br7"} {
		h.in(reboot)
		if got, want := start("10.7.0.0/24", "fd07:3::/64"), "10.7.0.0/24 10.7.0.1, fd07:3::/64 fd07:3::1"; got != want {
			t.Errorf("after %s: %s, want %s", reboot, got, want)
		}
	}
}
