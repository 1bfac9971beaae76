//go:build root

package floatingip

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/neighbour"
	"github.com/skep-dev/skep/internal/testenv"
)

// testHost is one of two hosts on a link.
type testHost struct {
	*Host
	dev netlink.Link
}

// twoHosts creates hosts with the addresses 10.9.0.1 and 10.9.0.2 on a common link.
func twoHosts(t *testing.T) (hosts [2]testHost) {
	testenv.NeedRoot(t)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	back, err := netns.Get()
	check(t, err)
	defer back.Close()
	for i := range hosts {
		ns, err := netns.New()
		check(t, err)
		t.Cleanup(func() { ns.Close() })
		if i == 1 {
			check(t, hosts[0].links.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "wire"}, PeerName: "wire", PeerNamespace: netlink.NsFd(ns)}))
		}
		links, err := link.On(ns, link.Mark{})
		check(t, err)
		t.Cleanup(links.Close)
		hosts[i].Host = New(links, ns, slog.New(slog.DiscardHandler))
	}
	check(t, netns.Set(back))
	for i, h := range hosts {
		dev, err := h.links.LinkByName("wire")
		check(t, err)
		for _, own := range []string{"10.9.0.%d/24", "fd09::%d/64"} {
			check(t, h.links.AddrAdd(dev, link.Address(netip.MustParsePrefix(fmt.Sprintf(own, i+1)))))
		}
		check(t, h.links.LinkSetUp(dev))
		hosts[i].dev = dev
	}
	return hosts
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (o testHost) has(t *testing.T, f netip.Prefix) bool {
	t.Helper()
	own, err := o.links.Addresses()
	check(t, err)
	return own[f.Addr()]
}

// awaitOwner waits until a neighbour answers for an address. The kernel answers for a new IPv6 address only when it has
// joined the address's multicast group, which it does in the background.
func (o testHost) awaitOwner(t *testing.T, f netip.Prefix) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); neighbour.On(o.ns, o.dev.Attrs()).Owner(f.Addr()) == nil; {
		if time.Now().After(end) {
			t.Fatalf("no neighbour answers for %s", f)
		}
	}
}

// TestFollow: a host adds the addresses that are assigned to it, announces them to its neighbours, and
// removes them, also if an earlier daemon added them.
func TestFollow(t *testing.T) {
	hosts := twoHosts(t)
	a, b := hosts[0], hosts[1]
	floats := []netip.Prefix{netip.MustParsePrefix("10.9.0.50/32"), netip.MustParsePrefix("fd09::50/128")}
	for _, f := range floats { // b's neighbour cache points to a third host
		check(t, b.links.NeighSet(&netlink.Neigh{LinkIndex: b.dev.Attrs().Index, IP: f.Addr().AsSlice(), HardwareAddr: net.HardwareAddr{2, 0, 0, 0, 0, 9}, State: netlink.NUD_STALE}))
	}
	check(t, a.Reconcile(floats, netip.Addr{}, false))
	for _, f := range floats {
		if !a.has(t, f) {
			t.Errorf("the host does not have %s", f)
		}
		for end := time.Now().Add(20 * time.Second); ; runtime.Gosched() {
			check(t, a.Reconcile(floats, netip.Addr{}, false)) // each lease renewal announces it again
			var mac net.HardwareAddr
			all, err := b.links.NeighList(b.dev.Attrs().Index, 0)
			check(t, err)
			for _, n := range all {
				if n.IP.Equal(f.Addr().AsSlice()) {
					mac = n.HardwareAddr
				}
			}
			if mac.String() == a.dev.Attrs().HardwareAddr.String() {
				break
			}
			if time.Now().After(end) {
				t.Fatalf("the neighbour still resolves %s to %s", f, mac)
			}
		}
	}
	own := netip.MustParsePrefix("10.9.0.60/32")
	check(t, a.links.AddrAdd(a.dev, link.Address(own)))
	next := New(a.links, a.ns, a.log) // a restarted daemon
	check(t, next.Reconcile([]netip.Prefix{floats[1], own}, netip.Addr{}, false))
	if a.has(t, floats[0]) || !a.has(t, floats[1]) {
		t.Error("a restarted daemon does not reconcile the existing addresses")
	}
	check(t, next.Reconcile(nil, netip.Addr{}, false))
	if a.has(t, floats[1]) || !a.has(t, own) {
		t.Error("an unassigned floating IP was kept, or the host's own address was removed")
	}
}

// TestAddressIsKeptWithoutManagers: a host that has lost its managers keeps an address until another host has
// it.
func TestAddressIsKeptWithoutManagers(t *testing.T) {
	hosts := twoHosts(t)
	a, b := hosts[0], hosts[1]
	for _, f := range []netip.Prefix{netip.MustParsePrefix("10.9.0.50/24"), netip.MustParsePrefix("fd09::50/128")} {
		floats, due := []netip.Prefix{f}, func() { a.checked = a.checked.Add(-renewAfter) }
		check(t, a.Reconcile(floats, netip.Addr{}, false))
		due()
		check(t, a.Reconcile(floats, netip.Addr{}, true))
		if !a.has(t, f) {
			t.Fatalf("%s was released although no other host has it", f)
		}
		check(t, b.Reconcile(floats, netip.Addr{}, false))
		a.awaitOwner(t, f)
		due()
		check(t, a.Reconcile(floats, netip.Addr{}, true))
		due()
		check(t, a.Reconcile(floats, netip.Addr{}, true))
		if a.has(t, f) || !b.has(t, f) {
			t.Errorf("%s: the old holder has it: %v, the new one: %v", f, a.has(t, f), b.has(t, f))
		}
		a.Reset()
		check(t, a.Reconcile(floats, netip.Addr{}, false))
		if !a.has(t, f) {
			t.Errorf("%s is not acquired again when a manager assigns it", f)
		}
		a.yielded[f.Addr()] = true
		check(t, a.Reconcile(nil, netip.Addr{}, false))
		check(t, a.Reconcile(floats, netip.Addr{}, false))
		if !a.has(t, f) {
			t.Errorf("%s is not acquired again after another host held it", f)
		}
		check(t, a.Reconcile(nil, netip.Addr{}, false))
		if check(t, a.Reconcile(floats, netip.Addr{}, true)); a.has(t, f) {
			t.Errorf("%s is taken from another host without a manager", f)
		}
		check(t, b.Reconcile(nil, netip.Addr{}, false))
	}
}

// TestAnotherOwnerIsReported: a host takes an address at once, and reports it if another one still has it when the lease of
// a former holder would have ended.
func TestAnotherOwnerIsReported(t *testing.T) {
	hosts := twoHosts(t)
	a, b := hosts[0], hosts[1]
	for _, f := range []netip.Prefix{netip.MustParsePrefix("10.9.0.50/24"), netip.MustParsePrefix("fd09::50/128")} {
		check(t, b.links.AddrAdd(b.dev, link.Address(f)))
		a.awaitOwner(t, f)
		check(t, a.Reconcile([]netip.Prefix{f}, netip.Addr{}, false))
		for range 2 {
			if err := a.afterLease(f); !strings.Contains(fmt.Sprint(err), b.dev.Attrs().HardwareAddr.String()) || !a.has(t, f) {
				t.Errorf("%s is on both hosts: %v", f, err)
			}
		}
		check(t, b.links.AddrDel(b.dev, link.Address(f)))
		check(t, a.afterLease(f))
	}
}

// TestARouterMayAnswerForAnAddress: the routers of many clouds answer for all addresses.
func TestARouterMayAnswerForAnAddress(t *testing.T) {
	hosts := twoHosts(t)
	a, router, at := hosts[0], hosts[1], net.IPv4(10, 9, 0, 2)
	check(t, a.links.RouteAdd(&netlink.Route{LinkIndex: a.dev.Attrs().Index, Gw: at}))
	check(t, a.links.NeighSet(&netlink.Neigh{LinkIndex: a.dev.Attrs().Index, IP: at, HardwareAddr: router.dev.Attrs().HardwareAddr, State: netlink.NUD_STALE}))
	check(t, router.links.AddrAdd(router.dev, link.Address(netip.MustParsePrefix("10.9.0.50/32"))))
	for addr, reported := range map[string]bool{"10.9.0.50/32": false, "10.9.0.2/32": true} {
		f := netip.MustParsePrefix(addr)
		check(t, a.Reconcile([]netip.Prefix{f}, netip.Addr{}, false))
		if err := a.afterLease(f); (err != nil) != reported {
			t.Errorf("%s: %v", f, err)
		}
	}
}

// afterLease renews an address as if a lease had passed.
func (o testHost) afterLease(f netip.Prefix) error {
	o.checked = time.Time{}
	for a, at := range o.unverified {
		o.unverified[a] = at.Add(-lease)
	}
	return o.Reconcile([]netip.Prefix{f}, netip.Addr{}, false)
}
