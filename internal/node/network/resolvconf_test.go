//go:build root

package network

import (
	"context"
	"os"
	"testing"

	"github.com/moby/moby/api/types/network"
)

// TestServersFollowTheHost: running containers get the host's current DNS servers, except for those
// with other servers or with a file that they changed.
func TestServersFollowTheHost(t *testing.T) {
	h := newTestHost(t)
	write := func(path, text string) { must(t, os.WriteFile(path, []byte(text), 0o644)) }
	host := h.dir + "/resolv.conf"
	h.stop()
	write(host, "nameserver 10.1.1.1\nsearch old.example\n")
	h.start()
	h.network(network.CreateRequest{Name: "front"})
	read := map[string]string{}
	for _, c := range []struct{ name, network string }{{"plain", "bridge"}, {"named", "front"}, {"own", "bridge"}} {
		req := h.request(c.name, nil, c.network)
		_, err := h.Join(t.Context(), req)
		must(t, err)
		t.Cleanup(func() { must(t, h.Leave(context.Background(), req.ContainerID)) })
		read[c.name] = req.Dir + "/resolv.conf"
	}
	write(read["own"], "nameserver 10.9.9.9\n")
	write(host, "nameserver 10.2.2.2\nsearch new.example\n")
	for name, want := range map[string]string{
		"plain": "nameserver 10.2.2.2\nsearch new.example\n",
		"named": "nameserver 127.0.0.11\nsearch new.example\noptions ndots:0\n",
		"own":   "nameserver 10.9.9.9\n",
	} {
		eventually(t, name+" has "+want, func() bool {
			got, err := os.ReadFile(read[name])
			return err == nil && string(got) == want
		})
	}
}
