package network

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"
)

func TestParsePorts(t *testing.T) {
	ports := portsOf(t, map[string]string{"80/tcp": "8000-8005", "81/tcp": "8000", "53/udp": "", "443/tcp": "127.0.0.1:8443", "22/tcp": "2222"})
	ports[network.MustParsePort("9/tcp")] = nil // only exposed
	wishes, err := parsePorts(ports, hostAddrs{defaultIP: netip.IPv4Unspecified(), ipv4: true})
	must(t, err)
	var got []string
	for _, w := range wishes {
		data, _ := json.Marshal([]any{w.containerPort, w.proto, w.hostIPs[0], w.from, w.to})
		got = append(got, string(data))
	}
	want := []string{`[22,"tcp","0.0.0.0",2222,2222]`, `[81,"tcp","0.0.0.0",8000,8000]`, `[443,"tcp","127.0.0.1",8443,8443]`,
		`[80,"tcp","0.0.0.0",8000,8005]`, `[53,"udp","0.0.0.0",0,0]`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	for _, bad := range []string{"x", "70000", "10-", "9-8", "-1", "0-5"} {
		if _, err := parsePorts(portsOf(t, map[string]string{"80/tcp": bad}), hostAddrs{}); err == nil {
			t.Errorf("invalid port %q was accepted", bad)
		}
	}
}

// TestWhereAPortIsPublished: as in Docker, a port without an address is published at 0.0.0.0 and [::],
// with the same number.
func TestWhereAPortIsPublished(t *testing.T) {
	any4, any6, own := netip.IPv4Unspecified(), netip.IPv6Unspecified(), netip.MustParseAddr("10.0.0.1")
	dual := hostAddrs{defaultIP: any4, ipv4: true, ipv6: true, dualStack: true}
	for _, c := range []struct {
		p     hostAddrs
		asked []netip.Addr // the zero Addr: none is named
		want  string
	}{
		{dual, []netip.Addr{{}}, "[0.0.0.0 ::]"},
		{dual, []netip.Addr{any4}, "[0.0.0.0]"},
		{dual, []netip.Addr{any6}, "[::]"},
		{dual, []netip.Addr{any6, any4, own}, "[0.0.0.0 10.0.0.1 ::]"},
		{hostAddrs{defaultIP: any4, ipv4: true, ipv6: true}, []netip.Addr{{}}, "[0.0.0.0]"}, // a host without IPv6
		{hostAddrs{defaultIP: any4, ipv6: true, dualStack: true}, []netip.Addr{{}}, "[::]"}, // a container without IPv4
		{hostAddrs{defaultIP: any4, ipv6: true, dualStack: true}, []netip.Addr{any4}, ""},
		{hostAddrs{defaultIP: own, ipv4: true, ipv6: true, dualStack: true}, []netip.Addr{{}}, "[10.0.0.1]"},
		{hostAddrs{defaultIP: any6, ipv4: true, ipv6: true, dualStack: true}, []netip.Addr{{}}, "[::]"},
	} {
		asked := network.PortMap{}
		for _, a := range c.asked {
			p := network.MustParsePort("80/tcp")
			asked[p] = append(asked[p], network.PortBinding{HostIP: a, HostPort: "80"})
		}
		wishes, err := parsePorts(asked, c.p)
		must(t, err)
		var got string
		for _, w := range wishes {
			got += fmt.Sprint(w.hostIPs)
		}
		if got != c.want {
			t.Errorf("%+v, asked for %v: %s, want %s", c.p, c.asked, got, c.want)
		}
	}
}
