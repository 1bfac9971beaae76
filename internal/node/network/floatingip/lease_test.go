//go:build root

package floatingip

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

// TestAddressOutlivesItsDaemonByTenSecondsAtMost checks the lifetime after which the kernel removes an address.
func TestAddressOutlivesItsDaemonByTenSecondsAtMost(t *testing.T) {
	h := twoHosts(t)[0]
	floats := []netip.Prefix{netip.MustParsePrefix("10.9.0.50/32"), netip.MustParsePrefix("fd09::50/128")}
	check(t, h.Reconcile(floats, netip.Addr{}, false))
	all, err := h.links.AddrList(h.dev, netlink.FAMILY_ALL)
	check(t, err)
	for _, f := range floats {
		if !slices.ContainsFunc(all, func(a netlink.Addr) bool { return addrOf(a) == f.Addr() && a.ValidLft <= 10 }) {
			t.Errorf("%s is missing, or is valid for more than ten seconds", f)
		}
	}
}
