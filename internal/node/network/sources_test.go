package network

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

func TestAddressesOfOverlaysAreNoSourcesOnBridges(t *testing.T) {
	s := sandbox{Endpoints: make([]endpoint, 3)}
	s.Guarded = true
	for i, kind := range []string{hostnet.DriverBridge, hostnet.DriverOverlay, hostnet.DriverOverlay} {
		s.Endpoints[i].Kind, s.Endpoints[i].Addr = kind, netip.PrefixFrom(netip.AddrFrom4([4]byte{172, 18, 0, byte(2 + i)}), 24)
	}
	s.Endpoints[0].HostLink, s.Endpoints[1].Ingress = "port", true
	if got := fmt.Sprint(s.sources()); got != "map[port:{[172.18.0.2 172.18.0.3] false}]" {
		t.Errorf("sources: %s", got)
	}
}
