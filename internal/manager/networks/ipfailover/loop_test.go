package ipfailover

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestAddressMovesFromLostNode checks that an address moves to another node within a second of its node's
// last answer, long before that node is marked down.
func TestAddressMovesFromLostNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, index := store.New(), uint64(0)
		propose := func(_ context.Context, cs ...store.Change) error {
			index++
			return s.Apply(index, store.Entry{At: time.Now(), Changes: cs})
		}
		f := netip.MustParsePrefix("192.0.2.50/32")
		made := []store.Change{store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}),
			store.Services.Create(&cluster.Service{ID: "web", Spec: &swarm.ServiceSpec{}, Publishing: &cluster.Publishing{Floats: []netip.Prefix{f}}})}
		for _, id := range []string{"a", "b"} {
			made = append(made, store.Nodes.Create(&cluster.Node{ID: id, Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}}))
		}
		if err := propose(t.Context(), made...); err != nil {
			t.Fatal(err)
		}
		lost := time.Now().Add(time.Minute)
		l := &Loop{Store: s, Propose: propose, Log: slog.New(slog.DiscardHandler), Answers: func(_ context.Context, n *cluster.Node) bool {
			if n.ID == "b" || time.Now().Before(lost) {
				return true
			}
			time.Sleep(500 * time.Millisecond)
			return false
		}}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- l.Run(ctx) }()
		holder := func() (ids string) {
			for _, n := range s.View().Nodes() {
				if len(n.Floats) > 0 {
					ids += n.ID
				}
			}
			return ids
		}
		time.Sleep(time.Until(lost) - time.Nanosecond)
		if got := holder(); got != "a" {
			t.Errorf("initial holder = %q, want a", got)
		}
		time.Sleep(time.Second)
		if got := holder(); got != "b" {
			t.Errorf("holder one second after a was lost = %q, want b", got)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestWhichNodesCanHaveTheGatewaysAddress(t *testing.T) {
	for _, drill := range []bool{false, true} {
		s, now := store.New(), time.Now()
		env := []string{cluster.GatewayEnv + `={"HTTPPort":80,"HTTPSPort":443,"Floats":["192.0.2.50/32"]}`}
		changes := []store.Change{store.PutCluster(&cluster.Cluster{ID: "c", Format: store.Format, Drill: drill}),
			store.Services.Create(&cluster.Service{ID: "g", Spec: &swarm.ServiceSpec{
				Annotations:  swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true"}},
				TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Env: env}},
			}})}
		for id, state := range map[string]swarm.NodeState{"good": swarm.NodeStateReady, "broken": swarm.NodeStateReady, "frozen": swarm.NodeStateUnknown} {
			changes = append(changes, store.Nodes.Create(&cluster.Node{ID: id, Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: state}}))
		}
		if err := s.Apply(1, store.Entry{At: now, Changes: changes}); err != nil {
			t.Fatal(err)
		}
		l := &Loop{Gateways: func(store.View) map[string]bool { return map[string]bool{"good": true, "frozen": true} }}
		for i, after := range []time.Duration{0, gatewayGrace, reconnectGrace} {
			g := l.gateway(s.View(), now.Add(after))
			if g.Working["good"] == drill || g.Failed["good"] || g.Failed["broken"] != (i > 0 && !drill) || g.Failed["frozen"] != (i > 1 && !drill) {
				t.Errorf("drill %v, after %v: %+v", drill, after, g)
			}
		}
	}
}
