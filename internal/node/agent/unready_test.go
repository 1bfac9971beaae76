package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestUnready: an unhealthy task gets no connections, and is stopped only if it stays unhealthy for its
// service's grace period. This also holds if the label is set later, or the daemon was restarted.
func TestUnready(t *testing.T) {
	patient := func(w *nodeapi.WantedTask) { w.ServiceLabels = map[string]string{labels.UnreadyGrace: "30s"} }
	const why = "unhealthy container: it gets no connections, and ends at 00:01:30 if it stays so (skep.unready.grace)"
	unwell := func(n *node) {
		n.rt.Health("web.1.t1", container.Healthy)
		n.after(time.Minute)
		n.rt.Health("web.1.t1", container.Unhealthy)
		synctest.Wait()
	}
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning, healthy, patient))
		unwell(n)
		n.is("t1", cluster.StateRunning, false, why)
		n.after(29 * time.Second)
		n.rt.Health("web.1.t1", container.Healthy)
		synctest.Wait()
		n.is("t1", cluster.StateRunning, true, "")
		n.after(time.Hour)
		n.rt.Health("web.1.t1", container.Unhealthy)
		n.after(29 * time.Second)
		if st := n.a.Statuses()["t1"]; st.State != cluster.StateRunning || st.Serving {
			t.Errorf("status during the grace period = %+v, want running but not serving", st)
		}
		n.after(time.Second)
		n.is("t1", cluster.StateFailed, false, "task: non-zero exit (143): unhealthy container")
	})
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning, healthy))
		n.rt.Health("web.1.t1", container.Healthy)
		synctest.Wait()
		n.assign(false, task("t1", cluster.StateRunning, healthy, patient))
		unwell(n)
		n.is("t1", cluster.StateRunning, false, why)
		n.stop()
		n.rt.Health("web.1.t1", container.Starting) // a restarted daemon starts the checks over
		n.boot()
		n.after(time.Second)
		if st := n.a.Statuses()["t1"]; st.Serving {
			t.Errorf("the task is serving before it is healthy: %+v", st)
		}
		n.rt.Health("web.1.t1", container.Healthy)
		synctest.Wait()
		n.is("t1", cluster.StateRunning, true, "")
		n.assign(false, task("t1", cluster.StateShutdown, healthy, patient))
		n.is("t1", cluster.StateShutdown, false, "")
	})
}
