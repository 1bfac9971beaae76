package dispatch

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/history"
)

// TestTheNextLeaderKnowsTheLastHour: nodes report what their tasks use, and after a change of leader
// what they used before. A node that does not measure has no history.
func TestTheNextLeaderKnowsTheLastHour(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for _, m := range []string{"m1", "m2"} {
			w.addNode(m, manager)
		}
		w.addNode("w1", worker)
		w.addNode("w2", worker)
		m1, m2 := w.manager("m1"), w.manager("m2")
		end := w.lead(m1)
		w.service("web", "")
		w.task("t1", "web", "w1", "", 1)
		w.task("t2", "web", "w2", "", 2)
		began := time.Now()
		w.usage = map[string]func() []history.Counters{"w1": func() []history.Counters {
			cpu := time.Since(began) / 4
			return []history.Counters{{CPU: cpu}, {Container: "c1", Task: "t1", CPU: cpu, Memory: 1 << 20}, {Container: "c2", Task: "t2"}, {Container: "c3"}}
		}}
		n1 := w.node("w1", worker, "m1:2377", "m2:2377")
		w.node("w2", worker, "m1:2377", "m2:2377")
		n1.observe("t1", cluster.Status{State: running})
		q := skepapi.UsageQuery{Services: []string{"web"}, Nodes: []string{"w1", "w2"}}
		check := func(m *Server, atLeast int) {
			t.Helper()
			u, err := m.Usage(q)
			if err != nil || len(u.Tasks) != 1 || u.Tasks[0].ID != "t1" || u.Tasks[0].NodeID != "w1" || len(u.Nodes) != 1 {
				t.Fatalf("%+v, %v", u, err)
			}
			n := 0
			for i, cpu := range u.Tasks[0].CPU {
				switch {
				case cpu > .2499 && cpu < .2501:
					n++
				case cpu == cpu || n > 0:
					t.Errorf("value %d of %d is %f", i, len(u.Tasks[0].CPU), cpu)
				}
			}
			if n < atLeast {
				t.Errorf("%d values, want %d", n, atLeast)
			}
		}
		settle(30 * time.Minute)
		check(m1, 175)
		end()
		w.lead(m2)
		if _, err := m1.Usage(q); err != errs.ErrNotLeader {
			t.Errorf("the former leader answers: %v", err)
		}
		settle(2 * time.Minute)
		check(m2, 185)

		n1.observe("t1", cluster.Status{State: cluster.StateFailed})
		settle(time.Second)
		if u, _ := m2.Usage(q); u.Tasks[0].Restarts != 1 {
			t.Errorf("%d restarts, want 1", u.Tasks[0].Restarts)
		}
	})
}
