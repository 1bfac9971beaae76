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
			made = append(made, store.Nodes.Create(&cluster.Node{ID: id, SupportedFormat: store.Format, Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}}))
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
