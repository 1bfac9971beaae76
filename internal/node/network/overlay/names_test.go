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

func TestAShortNameLeadsToTheTasksOwnStack(t *testing.T) {
	n := newNetItems()
	n.net = &nodeapi.WantedNetwork{ID: "edge", Subnet: netip.MustParsePrefix("10.0.0.0/24")}
	addrs := map[string]netip.Addr{} // of each service, and of its only task
	add := func(stack, service, hostname string, aliases ...string) {
		vip, task := netip.AddrFrom4([4]byte{10, 0, 0, byte(10 + len(addrs))}), netip.AddrFrom4([4]byte{10, 0, 0, byte(11 + len(addrs))})
		addrs[service], addrs[service+".1"] = vip, task
		n.services[service] = &nodeapi.VirtualService{ServiceID: service, Name: service, Stack: stack, Aliases: aliases, VIP: vip}
		n.endpoints[service] = &nodeapi.Endpoint{TaskID: service, ServiceID: service, Stack: stack, Addr: task, Hostname: hostname, Serving: true}
	}
	add("prod", "prod_front", "", "front", "stage_api")
	add("prod", "prod_api", "primary", "api", "cache")
	add("stage", "stage_front", "prod_api", "front")
	add("stage", "stage_api", "primary", "api", "mail")
	add("", "cache", "")
	o := &Overlay{names: &savedNames{}, views: map[string]*view{"edge": n.view(nil, ownNode{})}}

	for _, c := range []struct {
		asker, name string
		want        []string
		own         bool
	}{
		{"prod_front", "api", []string{"prod_api"}, true},
		{"stage_front", "API.", []string{"stage_api"}, true},
		{"prod_front", "tasks.api", []string{"prod_api.1"}, true},
		{"stage_front", "primary", []string{"stage_api.1"}, true},
		{"prod_front", "cache", []string{"prod_api"}, true},
		{"stage_front", "cache", []string{"cache"}, false},
		{"prod_front", "mail", []string{"stage_api"}, false},
		{"prod_api", "stage_api", []string{"stage_api"}, false},
		{"stage_api", "prod_api", []string{"prod_api"}, false},
		{"cache", "api", []string{"prod_api", "stage_api"}, false},
	} {
		var want []netip.Addr
		for _, w := range c.want {
			want = append(want, addrs[w])
		}

		got, _ := o.Lookup("edge", c.name, addrs[c.asker+".1"])
		slices.SortFunc(got, netip.Addr.Compare)
		if !slices.Equal(got, want) {
			t.Errorf("%s asks for %s: %v, want %v (%v)", c.asker, c.name, got, want, c.want)
		}
		if own := o.InOwnStack("edge", c.name, addrs[c.asker+".1"]); own != c.own {
			t.Errorf("%s asks for %s: in its own stack is %t", c.asker, c.name, own)
		}
	}
}
