package ipfailover

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestPlan checks that each address has one node, which keeps it as long as it can, and that an applied
// plan leaves nothing to do.
func TestPlan(t *testing.T) {
	node := func(id, addr string) *cluster.Node {
		return &cluster.Node{ID: id, DataAddr: netip.MustParseAddr(addr), Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}}
	}
	nodes := []*cluster.Node{node("a", "10.0.0.1"), node("b", "10.0.0.2"), node("c", "10.0.9.3")}
	silent := map[string]bool{}
	var gateway Gateway
	for _, step := range []struct {
		what, wanted string
		change       func()
		want         string
	}{
		{"initial assignment to the least loaded nodes", "10.0.0.50 10.0.0.51", nil, "a:[10.0.0.50/32] b:[10.0.0.51/32] c:[]"},
		{"one more", "10.0.0.50 10.0.0.51 10.0.0.52", nil, "a:[10.0.0.50/32] b:[10.0.0.51/32] c:[10.0.0.52/32]"},
		{"a host is silent", "10.0.0.50 10.0.0.51 10.0.0.52", func() { silent["a"] = true }, "a:[] b:[10.0.0.50/32 10.0.0.51/32] c:[10.0.0.52/32]"},
		{"and back", "10.0.0.50 10.0.0.51", func() { delete(silent, "a") }, "a:[] b:[10.0.0.50/32 10.0.0.51/32] c:[]"},
		{"a node is drained", "10.0.0.50 10.0.0.51", func() { nodes[1].Spec = &swarm.NodeSpec{Availability: "drain"} }, "a:[10.0.0.50/32] b:[] c:[10.0.0.51/32]"},
		{"a new leader that no node has reached yet moves nothing", "10.0.0.50 10.0.0.51", func() {
			for _, n := range nodes {
				n.Status.State = swarm.NodeStateUnknown
			}
		}, "a:[10.0.0.50/32] b:[] c:[10.0.0.51/32]"},
		{"all are down", "10.0.0.50 10.0.0.51", func() {
			for _, n := range nodes {
				n.Status.State = swarm.NodeStateDown
			}
		}, "a:[10.0.0.50/32] b:[] c:[10.0.0.51/32]"},
		{"no addresses are configured", "", nil, "a:[] b:[] c:[]"},
		{"an address with a subnet is for its nodes", "10.0.9.50/24", func() {
			for _, n := range nodes {
				n.Status.State = swarm.NodeStateReady
			}
		}, "a:[] b:[] c:[10.0.9.50/24]"},
		{"and waits for them", "10.0.9.50/24", func() { silent["c"] = true }, "a:[] b:[] c:[10.0.9.50/24]"},
		{"the gateway's address waits for a gateway", "10.0.0.50 10.0.0.60", func() {
			clear(silent)
			nodes[1].Spec, gateway.Floats = &swarm.NodeSpec{}, []netip.Prefix{netip.MustParsePrefix("10.0.0.60/32")}
		}, "a:[10.0.0.50/32] b:[] c:[]"},
		{"and goes to one that works", "10.0.0.50 10.0.0.60", func() { gateway.Working = map[string]bool{"a": true} }, "a:[10.0.0.50/32 10.0.0.60/32] b:[] c:[]"},
		{"it stays during a restart", "10.0.0.50 10.0.0.60", func() { gateway.Working = map[string]bool{"c": true} }, "a:[10.0.0.50/32 10.0.0.60/32] b:[] c:[]"},
		{"and leaves a failed one", "10.0.0.50 10.0.0.60", func() { gateway.Failed = map[string]bool{"a": true} }, "a:[10.0.0.50/32] b:[] c:[10.0.0.60/32]"},
		{"rebooting nodes give up what another can take", "10.0.0.50 10.0.0.60", func() {
			nodes[0].Reboot.Phase, nodes[2].Reboot.Phase = cluster.RebootWithdrawing, cluster.RebootWithdrawing
		}, "a:[] b:[10.0.0.50/32] c:[10.0.0.60/32]"},
	} {
		if step.change != nil {
			step.change()
		}
		var wanted []netip.Prefix
		for _, w := range strings.Fields(step.wanted) {
			if !strings.Contains(w, "/") {
				w += "/32"
			}
			wanted = append(wanted, netip.MustParsePrefix(w))
		}
		for _, c := range Plan(nodes, wanted, silent, gateway) {
			n := c.Object.(*cluster.Node)
			nodes[slices.IndexFunc(nodes, func(o *cluster.Node) bool { return o.ID == n.ID })] = n
		}
		got := ""
		for _, n := range nodes {
			got += fmt.Sprintf("%s:%v ", n.ID, n.Floats)
		}
		if strings.TrimSpace(got) != step.want {
			t.Errorf("%s: %s, want %s", step.what, got, step.want)
		}
		if again := Plan(nodes, wanted, silent, gateway); len(again) > 0 {
			t.Errorf("%s: a second plan still has changes: %v", step.what, again)
		}
	}
}
