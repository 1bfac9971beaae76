package network

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestBindingsAreShownByHostPort(t *testing.T) {
	four, six := netip.IPv4Unspecified(), netip.IPv6Unspecified()
	var bs []binding
	for _, b := range []binding{{HostIP: four}, {HostIP: six, HostPort: 81}, {HostIP: four, HostPort: 81}, {HostIP: six, HostPort: 80}} {
		b.Proto, b.ContainerPort = "tcp", 80
		bs = append(bs, b)
	}
	if got, want := fmt.Sprint(portMap(sorted(bs))), "map[80/tcp:[{:: 80} {0.0.0.0 81} {:: 81} {0.0.0.0 }]]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
