package dispatch

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestSuspendedLeaderMarksNoNodeDown checks that the time in which the leader was suspended does not count
// against nodes, and that afterwards it detects a silent node as quickly as before.
func TestSuspendedLeaderMarksNoNodeDown(t *testing.T) {
	for _, held := range []time.Duration{10 * time.Second, time.Minute} {
		bubble(t, func(t *testing.T, w *world) {
			m1, n1, _ := oneLeader(w)
			status := func(node string) cluster.NodeStatus { return w.store.View().Node(node).Status }
			one, two := status("w1"), status("w2")
			if err := m1.lead.Load().do(t.Context(), func() { time.Sleep(held) }); err != nil {
				t.Fatal(err)
			}
			settle(30 * time.Second)
			if status("w1") != one || status("w2") != two { // Since also changes after a short interruption
				t.Fatalf("after %v w1 is %+v, w2 %+v", held, status("w1"), status("w2"))
			}
			n1.stop()
			settle(16 * time.Second)
			if w.state("w1") != swarm.NodeStateDown || w.state("w2") != swarm.NodeStateReady {
				t.Errorf("w1, which is silent, is %v, w2 %v", w.state("w1"), w.state("w2"))
			}
		})
	}
}

// TestHostThatPeersReachIsNotLost checks that a host is not lost if only the leader cannot reach it.
func TestHostThatPeersReachIsNotLost(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		n1.stop()
		w.mu.Lock()
		w.probes = time.Second
		w.mu.Unlock()
		w.suspect(false, "w1")
		settle(500 * time.Millisecond)
		w.suspect(false)
		settle(2 * time.Second)
		if w.state("w1") != swarm.NodeStateReady {
			t.Error("a host that its peers can reach was marked down")
		}
		w.suspect(false, "w1")
		settle(1100 * time.Millisecond)
		if w.state("w1") != swarm.NodeStateDown {
			t.Errorf("a lost host is %v", w.state("w1"))
		}
	})
}

// TestSuspendedNodeKeepsItsSession: a node that was suspended does not consider its manager lost.
func TestSuspendedNodeKeepsItsSession(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		n1.mu.Lock()
		n1.held = 2 * answerTimeout
		n1.mu.Unlock()
		settle(30 * time.Second)
		if lost := n1.losses(); len(lost) > 0 || n1.completes() != 1 {
			t.Errorf("%d sessions: %v", n1.completes(), lost)
		}
	})
}
