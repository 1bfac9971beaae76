//go:build root

package network

import (
	"context"
	"os"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

const ifName, sysctls = "com.docker.network.endpoint.ifname", "com.docker.network.endpoint.sysctls"

// TestEndpointOptions: driver options set the name and the sysctls of an interface. Invalid ones are
// refused and leave nothing behind.
func TestEndpointOptions(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	h.network(network.CreateRequest{Name: "front"})
	h.network(network.CreateRequest{Name: "back"})
	req := h.request("web", nil, "front", "back")
	req.Endpoints[0].Opts = map[string]string{ifName: "wan0", sysctls: "net.ipv4.conf.ifname.log_martians=1,net.ipv4.conf.IFNAME.forwarding=0", "com.example.colour": "of another driver"}
	sb, err := h.Join(ctx, req)
	must(t, err)
	must(t, namespace.DoAt(sb.NetNS, func(netns.NsHandle) error {
		for path, want := range map[string]string{"wan0/log_martians": "1\n", "wan0/forwarding": "0\n", "eth0/log_martians": "0\n"} {
			if got, err := os.ReadFile("/proc/sys/net/ipv4/conf/" + path); err != nil || string(got) != want {
				t.Errorf("%s is %q %v, want %q", path, got, err, want)
			}
		}
		return nil
	}))
	must(t, h.Leave(ctx, req.ContainerID))
	for _, opts := range []map[string]string{
		{ifName: "much-too-long-a-name"}, {ifName: "a/b"}, {ifName: "lo"},
		{sysctls: "kernel.panic=1"}, {sysctls: "net.ipv4.conf.IFNAME.none=1"},
	} {
		req.Endpoints[0].Opts = opts
		if _, err := h.Join(ctx, req); err == nil {
			t.Errorf("%v: taken", opts)
			must(t, h.Leave(ctx, req.ContainerID))
		}
	}
}
