//go:build root

package network

import (
	"context"
	"net/netip"
	"os"
	"testing"

	"github.com/containerd/errdefs"
)

// TestOneDaemonWithoutRulesHasOverlays: of two daemons with --iptables=false in a network namespace, only
// the first can have networks of a swarm. The second refuses them and leaves those of the first alone,
// also while that one is stopped.
func TestOneDaemonWithoutRulesHasOverlays(t *testing.T) {
	a := newTestHost(t)
	a.stop()
	a.noRules = true
	a.start()
	b := &testHost{t: t, dir: t.TempDir(), ns: a.ns, outside: a.outside, addr: a.addr, bus: a.bus, noRules: true}
	must(t, os.WriteFile(b.dir+"/resolv.conf", []byte("nameserver "+outsideAddr+"\n"), 0o644))
	b.start()
	t.Cleanup(func() { b.stop() })
	ctx, items := context.Background(), swarmItems(a.addr, []netip.Addr{a.addr})
	must(t, a.Apply(ctx, true, items))
	req := a.request("task", nil, "netid")
	req.Endpoints[0].Addr = netip.MustParseAddr("10.0.1.11")
	sb, err := a.Join(ctx, req)
	must(t, err)
	defer a.Leave(ctx, req.ContainerID)
	before := a.in("ip -o link show | grep -c sk")
	check := func(when string) {
		t.Helper()
		if err := b.Apply(ctx, true, items); !errdefs.IsConflict(err) {
			t.Errorf("%s: %v", when, err)
		}
		must(t, b.Apply(ctx, true, nil))
		must(t, b.LeaveSwarm(ctx))
		if after := a.in("ip -o link show | grep -c sk"); after != before {
			t.Errorf("%s: the first daemon has %s interfaces for its networks, had %s", when, after, before)
		}
	}
	check("both run")
	a.stop()
	check("the first is stopped")
	a.start()
	must(t, a.Adopt(ctx, []string{req.ContainerID}))
	must(t, a.Apply(ctx, true, items))
	wantResolves(t, sb.NetNS, "web", "10.0.1.100")
}
