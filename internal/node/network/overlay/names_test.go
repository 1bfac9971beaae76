package overlay

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestNamesOfATaskThatStarts(t *testing.T) {
	ip := func(last byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, last}) }
	vip, peer := ip(2), ip(9)
	old := &nodeapi.Endpoint{TaskID: "old", ServiceID: "db", Addr: ip(3), Hostname: "Primary", Serving: true}
	next := &nodeapi.Endpoint{TaskID: "next", ServiceID: "db", Addr: ip(4), Hostname: "Primary", Unready: true, Fallback: true}
	n := newNetItems()
	n.net = &nodeapi.WantedNetwork{ID: "n", Subnet: netip.MustParsePrefix("10.0.0.0/24")}
	n.endpoints["old"], n.endpoints["next"] = old, next
	n.services["db"] = &nodeapi.VirtualService{ServiceID: "db", Name: "shop_db", Aliases: []string{"db"}, VIP: vip}
	resolves := func(name string, asker netip.Addr, want ...netip.Addr) {
		t.Helper()
		o := &Overlay{names: &savedNames{}, views: map[string]*view{"n": n.view(nil, ownNode{})}}
		if got, _ := o.Lookup("n", name, asker); !slices.Equal(got, want) {
			t.Errorf("%s for %s: %v, want %v", name, asker, got, want)
		}
	}
	balances := func(want ...netip.Addr) {
		t.Helper()
		if got := n.view(nil, ownNode{}).targets["db"].backends; !slices.Equal(got, want) {
			t.Errorf("backends %v, want %v", got, want)
		}
	}
	resolves("db", next.Addr, next.Addr)
	resolves("shop_db", next.Addr, next.Addr)
	resolves("tasks.db", next.Addr, next.Addr, old.Addr)
	resolves("db", old.Addr, vip)
	resolves("primary", peer, old.Addr)
	balances(old.Addr)

	old.Serving = false // it stops
	resolves("db", old.Addr, vip)
	resolves("primary", peer, next.Addr)
	balances(next.Addr)

	next.Hostname = "db"
	resolves("db", peer, vip)

	n.services["db"].VIP = netip.Addr{}
	resolves("db", peer, next.Addr)
	resolves("tasks.db", peer)
}
