package overlay

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
)

func appPlan() *plan {
	p := &plan{net: nodeapi.WantedNetwork{
		ID: "app", Name: "app", Driver: "overlay", VNI: 0x1001, Port: 4789,
		Subnet: netip.MustParsePrefix("10.0.1.0/24"), Gateway: netip.MustParseAddr("10.0.1.1"),
	}}
	for i := 1; i <= 3; i++ {
		p.endpoint(fmt.Sprint("t", i), i, fmt.Sprint("10.0.1.1", i), "web", fmt.Sprint("web.", i, ".t", i))
	}
	p.services = []nodeapi.VirtualService{
		{NetworkID: "app", ServiceID: "web", Name: "web", Aliases: []string{"www"}, VIP: netip.MustParseAddr("10.0.1.100")},
		{NetworkID: "app", ServiceID: "none", Name: "none", VIP: netip.MustParseAddr("10.0.1.101")},
	}
	return p
}

func TestLookup(t *testing.T) {
	p := appPlan()
	p.services = append(p.services, nodeapi.VirtualService{NetworkID: "app", ServiceID: "db", Name: "db", Aliases: []string{"web"}})
	p.endpoint("d1", 1, "10.0.1.21", "db", "db.1.d1").endpoint("d2", 2, "10.0.1.22", "db", "db.2.d2")
	p.endpoint("x", 2, "10.0.1.30", "", "box", "shared")
	m, _ := model{}.apply(true, p.items(1))
	o := &Overlay{names: &savedNames{}, views: map[string]*view{"app": m["app"].view(nil, ownNode{addr: netip.MustParseAddr("10.99.0.1")})}}
	for name, want := range map[string]string{
		"web":       "10.0.1.100",
		"WEB.":      "10.0.1.100",
		"www":       "10.0.1.100",
		"tasks.web": "10.0.1.11 10.0.1.12 10.0.1.13",
		"tasks.www": "10.0.1.11 10.0.1.12 10.0.1.13",
		"db":        "10.0.1.21 10.0.1.22",
		"none":      "10.0.1.101",
		"web.2.t2":  "10.0.1.12",
		"box":       "10.0.1.30",
		"missing":   "-",
	} {
		addrs, ok := o.Lookup("app", name, netip.Addr{})
		slices.SortFunc(addrs, netip.Addr.Compare)
		got := strings.Trim(fmt.Sprint(addrs), "[]")
		if !ok {
			got = "-"
		}
		if got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	// A task that does not serve yet finds its own address. A name with a virtual IP returns only that.
	m["app"].endpoints["app/t1"].Serving, m["app"].endpoints["app/d1"].Serving = false, false
	o.views["app"] = m["app"].view(o.views["app"], ownNode{addr: netip.MustParseAddr("10.99.0.1")})
	for _, c := range []struct{ asker, name, want string }{
		{"10.0.1.11", "tasks.web", "10.0.1.11 10.0.1.12 10.0.1.13"},
		{"10.0.1.11", "tasks.www", "10.0.1.11 10.0.1.12 10.0.1.13"},
		{"10.0.1.11", "www", "10.0.1.100"},
		{"10.0.1.12", "tasks.web", "10.0.1.12 10.0.1.13"},
		{"10.0.1.11", "tasks.db", "10.0.1.22"},
		{"10.0.1.21", "db", "10.0.1.21 10.0.1.22"},
	} {
		addrs, _ := o.Lookup("app", c.name, netip.MustParseAddr(c.asker))
		slices.SortFunc(addrs, netip.Addr.Compare)
		if got := strings.Trim(fmt.Sprint(addrs), "[]"); got != c.want {
			t.Errorf("%s asks for %s: %s, want %s", c.asker, c.name, got, c.want)
		}
	}
	for addr, want := range map[string]string{"10.0.1.100": "web", "10.0.1.12": "web.2.t2", "10.0.1.30": "box", "10.0.1.99": ""} {
		if got, _ := o.LookupAddr("app", netip.MustParseAddr(addr)); got != want {
			t.Errorf("%s: %q, want %q", addr, got, want)
		}
	}
}
