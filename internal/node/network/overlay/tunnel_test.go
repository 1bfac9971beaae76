package overlay

import (
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestMTUOfEncryptedNetworks(t *testing.T) {
	key := make([]byte, 32)
	for _, c := range []struct {
		name, addr  string
		own, theirs []byte
		ipv6        bool
		path, want  int
	}{
		{"IPsec", "10.99.0.1", key, key, false, 1500, 1404},
		{"IPsec over IPv6", "fd99::1", key, key, false, 1500, 1384},
		{"this node lacks IPsec", "10.99.0.1", nil, key, false, 1500, 1370},
		{"another node lacks IPsec", "10.99.0.1", key, nil, false, 1500, 1370},
		{"WireGuard over IPv6", "fd99::1", nil, nil, false, 1500, 1338},
		{"WireGuard in an underlay", "fd99::1", nil, nil, false, 1420, 1258},
		{"the same with IPv6 in the network", "fd99::1", nil, nil, true, 1420, 1280},
	} {
		n := appPlan().net
		if c.ipv6 {
			n = dualStackPlan(false).net
		}
		n.Encrypted, n.ESP = true, c.own
		v := &view{net: n, subnets: n.Subnets(), self: ownNode{addr: netip.MustParseAddr(c.addr)}, peers: []nodeapi.Peer{{ESP: c.theirs}}}
		if got := v.mtuOver(c.path); got != c.want {
			t.Errorf("%s: MTU = %d, want %d", c.name, got, c.want)
		}
	}
}
