package overlay

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// The IPv6 relay of a port connects to tasks from this host's address. It must admit only clients that the
// service allows, whether or not the service allows this host.
func TestRelayKeepsToSources(t *testing.T) {
	p := hostport.Key{Addr: netip.IPv6Unspecified(), Proto: unix.IPPROTO_TCP, Port: 8080}
	var h meshPorts
	leads := h.ipv4Target(p)
	for _, c := range []struct {
		sources, client string
		want            bool
	}{
		{"", "fe80::1", true},
		{"127.0.0.0/8", "fe80::1", false},
		{"127.0.0.0/8", "::1", true},
		{"fe80::/10", "fe80::1", true},
	} {
		s := &nodeapi.VirtualService{Publishing: &cluster.Publishing{}}
		if c.sources != "" {
			s.Publishing.Sources = []netip.Prefix{netip.MustParsePrefix(c.sources)}
		}
		h.published.Store(&map[hostport.Key]publication{p: {target: &target{svc: s}}})
		if _, ok := leads(p, netip.MustParseAddr(c.client)); ok != c.want {
			t.Errorf("sources %q: %s forwarded = %t, want the opposite", c.sources, c.client, ok)
		}
	}
	h.published.Store(&map[hostport.Key]publication{})
	if _, ok := leads(p, netip.IPv6Loopback()); ok {
		t.Error("an unpublished port is still forwarded")
	}
}
