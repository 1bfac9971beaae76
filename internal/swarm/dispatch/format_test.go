package dispatch

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// withTask returns the leader of a world in which the worker w1 has joined, has the task "a" and is not running.
func withTask(w *world) *Server {
	w.addNode("m1", manager)
	w.addNode("w1", worker)
	leader := w.manager("m1")
	w.lead(leader)

	joined := w.node("w1", worker, "m1:2377")
	settle(time.Second)
	joined.stop()

	w.network("net", false)
	w.service("web", "net")
	w.task("a", "web", "w1", "net", 11)

	return leader
}

func TestANodeThatIsTooOldStaysUpAndGetsNoWork(t *testing.T) {
	for _, format := range []uint32{0, cluster.PreviousFormat - 1} {
		bubble(t, func(t *testing.T, w *world) {
			leader := withTask(w)

			w.format = format
			old := w.node("w1", worker, "m1:2377")
			settle(10 * time.Minute)

			if n := w.store.View().Node("w1"); !n.TooOld() || n.Status.State != swarm.NodeStateReady {
				t.Errorf("format %d: the node is %s, too old: %t", format, n.Status.State, n.TooOld())
			}
			if old.toldIn() > 0 || len(old.losses()) > 0 {
				t.Errorf("format %d: the node got the items %q, and lost sessions: %v", format, old.keys(), old.losses())
			}
			if _, err := leader.Open(t.Context(), "w1", "echo", []string{"x"}); err == nil || !strings.Contains(err.Error(), "upgrade it") {
				t.Errorf("format %d: a request to the node: %v", format, err)
			}

			old.stop()
			w.format = cluster.PreviousFormat
			upgraded := w.node("w1", worker, "m1:2377")
			settle(time.Second)

			if w.store.View().Node("w1").TooOld() || upgraded.item(nodeapi.ItemTask, "a") == nil {
				t.Errorf("format %d: after its upgrade the node has the items %q", format, upgraded.keys())
			}
		})
	}
}

func TestANodeThatIsTooOldCannotJoin(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		withTask(w)
		w.addNode("w2", worker)

		w.format = cluster.PreviousFormat - 1
		old := w.node("w2", worker, "m1:2377")
		settle(10 * time.Second)

		told := slices.ContainsFunc(old.losses(), func(err error) bool { return strings.Contains(err.Error(), "upgrade it") })
		if !told || w.store.View().Node("w2").Description != nil {
			t.Errorf("the node has the record %+v, and got the errors %v", w.store.View().Node("w2"), old.losses())
		}
	})
}

func TestANodeThatRefusesItsLeaderStaysUp(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		withTask(w)

		w.refuseLeader = true
		n := w.node("w1", worker, "m1:2377")
		settle(10 * time.Minute)

		if state := w.store.View().Node("w1").Status.State; state != swarm.NodeStateReady || n.toldIn() > 0 {
			t.Errorf("the node is %s, and has the items %q", state, n.keys())
		}
	})
}

func TestTheFormatRisesWhenAllManagersReadIt(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		expect := func(when string, want uint32) {
			t.Helper()
			settle(time.Minute)
			if got := w.store.View().Format(); got != want {
				t.Errorf("%s: format %d, want %d", when, got, want)
			}
		}

		w.addNode("m2", manager)
		w.write(store.Nodes.Create(&cluster.Node{ID: "failed-join", Spec: &swarm.NodeSpec{Role: manager}}))
		withTask(w)
		w.node("m1", manager, "m1:2377")
		expect("a manager is down", cluster.PreviousFormat)

		w.format = cluster.PreviousFormat
		w.node("w1", worker, "m1:2377")
		previous := w.node("m2", manager, "m1:2377")
		expect("a manager runs the previous release", cluster.PreviousFormat)

		previous.stop()
		w.format = store.Format
		w.node("m2", manager, "m1:2377")
		expect("only a worker runs the previous release", store.Format)
	})
}

func TestAManagerSaysThatItIsUpgraded(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m2", manager)
		leader := withTask(w)
		w.manager("m2")

		if upgraded, err := leader.Upgraded(t.Context(), "m2:2377"); !upgraded || err != nil {
			t.Errorf("a running manager: %t, %v", upgraded, err)
		}
		if _, err := leader.Upgraded(t.Context(), "m3:2377"); err == nil {
			t.Error("a manager that is down answers")
		}
	})
}
