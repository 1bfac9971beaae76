package dispatch

import (
	"errors"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// refusals counts how often a host was refused because of its identity.
func (n *fakeNode) refusals() (count int) {
	for _, err := range n.losses() {
		if errors.As(err, new(*RefusedError)) {
			count++
		}
	}
	return count
}

// identityOf is a world with a leader, a worker whose daemon has started twice, and a way to start more
// daemons with the worker's identity.
func identityOf(w *world) (first *fakeNode, start func(run string, before ...string) *fakeNode) {
	w.addNode("m1", manager)
	w.addNode("w1", worker)
	w.lead(w.manager("m1"))
	start = func(run string, before ...string) *fakeNode {
		return w.daemon(w.identity("w1", worker, 0), run, before, "m1:2377")
	}
	first = start("b", "a")
	settle(time.Second)
	return first, start
}

// TestACopyOfANodeIsRefused: of two hosts with the same identity, the first one stays, whether it
// was copied while running or before. The node's record names the copy as long as it runs.
func TestACopyOfANodeIsRefused(t *testing.T) {
	for what, before := range map[string][]string{"copied while it ran": {"a", "b"}, "an old backup": {"a"}, "without a history": nil} {
		t.Run(what, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				first, start := identityOf(w)
				second := start("c", before...)
				settle(2 * time.Minute)
				if first.refusals() != 0 || second.refusals() == 0 {
					t.Fatalf("refused: the first %d times, the copy %d times", first.refusals(), second.refusals())
				}
				if n := w.store.View().Node("w1"); n.Run != "b" || n.Rival == "" || n.Status.State != swarm.NodeStateReady {
					t.Errorf("run %q, rival %q, state %s; want run b, a rival and ready", n.Run, n.Rival, n.Status.State)
				}
				served := first.toldIn()
				settle(10 * time.Minute)
				if first.toldIn() != served {
					t.Error("the copy still disturbs the session")
				}
				first.stop()
				settle(5 * time.Minute)
				if n := w.store.View().Node("w1"); n.Run != "b" || n.Status.State != swarm.NodeStateDown {
					t.Errorf("a refused copy took over while the original was off: run %q, %s", n.Run, n.Status.State)
				}
				second.stop()
				settle(5 * time.Minute)
				if n := w.store.View().Node("w1"); n.Rival != "" {
					t.Errorf("the copy is gone, and the record still names %q", n.Rival)
				}
			})
		})
	}
}

// TestTheOriginalIsKnownToTheNextLeader covers the loss of the leader just after a copy was taken for a
// restart of the original.
func TestTheOriginalIsKnownToTheNextLeader(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for _, m := range []string{"m1", "m2"} {
			w.addNode(m, manager)
		}
		w.addNode("w1", worker)
		m1, m2 := w.manager("m1"), w.manager("m2")
		stop := w.lead(m1)
		id := w.identity("w1", worker, 0)
		first := w.daemon(id, "b", []string{"a"}, "m1:2377", "m2:2377")
		settle(time.Minute)
		second := w.daemon(id, "c", []string{"a", "b"}, "m1:2377", "m2:2377")
		settle(200 * time.Millisecond)
		stop()
		w.lead(m2)
		settle(2 * time.Minute)
		if first.refusals() != 0 || second.refusals() == 0 {
			t.Errorf("refused: the first %d times, the copy %d times", first.refusals(), second.refusals())
		}
	})
}

// TestACopyMayReplaceAHostThatIsOff also checks that the original host is refused when it returns.
func TestACopyMayReplaceAHostThatIsOff(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		first, start := identityOf(w)
		first.stop()
		second := start("c", "a") // from a backup, before the original was marked down
		settle(time.Minute)
		if second.refusals() != 0 || w.store.View().Node("w1").Run != "c" || w.state("w1") != swarm.NodeStateReady {
			t.Fatalf("refused %d times, run %q; want 0 and c", second.refusals(), w.store.View().Node("w1").Run)
		}
		back := start("d", "a", "b")
		settle(time.Minute)
		if back.refusals() == 0 || second.refusals() != 0 {
			t.Errorf("refused: the returning host %d times, its replacement %d times; want only the former", back.refusals(), second.refusals())
		}
	})
}

// TestRestartIsNotTakenForACopy: a host that returns before its old session has ended is accepted at once,
// also by a leader that does not know its last start.
func TestRestartIsNotTakenForACopy(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("w1", worker)
		w.lead(w.manager("m1"))
		id := w.identity("w1", worker, 0)
		in, err := Intrude(w.dial, "m1:2377", id)
		if err != nil {
			t.Fatal(err)
		}
		defer in.Close()
		silent, err := in.cc.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method("Session"))
		if err != nil {
			t.Fatal(err)
		}
		if err := silent.SendMsg(&fromNode{Hello: &Hello{Description: &swarm.NodeDescription{}, Run: "b", Before: []string{"a"}}}); err != nil {
			t.Fatal(err)
		}
		settle(100 * time.Millisecond) // its host has lost power now
		back := w.daemon(id, "d", []string{"a", "b", "c"}, "m1:2377")
		settle(time.Second)
		if back.toldIn() != 1 || len(back.losses()) != 0 {
			t.Errorf("%d sessions, losses %v; want 1 and none", back.toldIn(), back.losses())
		}
		settle(time.Minute)
		if n := w.store.View().Node("w1"); n.Run != "d" {
			t.Errorf("the record names the run %q", n.Run)
		}
	})
}
