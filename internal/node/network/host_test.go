package network

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// bridgeAt returns a network whose bridge has these addresses.
func bridgeAt(name string, addrs ...string) *hostnet.Network {
	r := &hostnet.Network{Link: name, MTU: 1500}
	for _, a := range addrs {
		p := netip.MustParsePrefix(a)
		r.Subnets = append(r.Subnets, pool.Subnet{Prefix: p.Masked(), Gateway: p.Addr()})
	}
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// containerID returns an id for a name. No two ids have a common prefix.
func containerID(name string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(name))) }

// portsOf reads container ports and where they are published: "80/tcp" to "8080"
// or "127.0.0.1:8080".
func portsOf(t *testing.T, ports map[string]string) network.PortMap {
	t.Helper()
	out := network.PortMap{}
	for c, at := range ports {
		var b network.PortBinding
		b.HostPort = at
		if i := strings.LastIndexByte(at, ':'); i >= 0 {
			b.HostIP, b.HostPort = netip.MustParseAddr(strings.Trim(at[:i], "[]")), at[i+1:]
		}
		p := network.MustParsePort(c)
		out[p] = append(out[p], b)
	}
	return out
}
