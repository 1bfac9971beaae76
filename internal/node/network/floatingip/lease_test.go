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

func TestTheOnlyNodeKeepsItsAddressWithoutItsDaemon(t *testing.T) {
	h := twoHosts(t)[0]
	floats := []netip.Prefix{netip.MustParsePrefix("10.9.0.50/32"), netip.MustParsePrefix("fd09::50/128")}
	lifetimes := func(want []netip.Prefix, alone bool) (seconds []int) {
		h.Alone = alone
		h.Reset()
		check(t, h.Reconcile(want, netip.Addr{}, false))

		all, err := h.links.AddrList(h.dev, netlink.FAMILY_ALL)
		check(t, err)
		for _, a := range all {
			if slices.ContainsFunc(floats, func(f netip.Prefix) bool { return f.Addr() == addrOf(a) }) {
				seconds = append(seconds, a.ValidLft)
			}
		}
		return seconds
	}

	if got := lifetimes(floats, true); len(got) != 2 || slices.Min(got) < 86400 {
		t.Errorf("alone, the lifetimes are %v", got)
	}
	if got := lifetimes(floats, false); len(got) != 2 || slices.Max(got) > 10 {
		t.Errorf("with a second node, the lifetimes are %v", got)
	}

	lifetimes(floats, true)
	if got := lifetimes(nil, true); len(got) > 0 {
		t.Errorf("addresses that are no longer wanted stay for %v", got)
	}
}
