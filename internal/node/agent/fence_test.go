package agent_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestFence: a disconnected node stops the tasks with the fence label before their deadline, and no others, even
// if the daemon was restarted in between.
func TestFence(t *testing.T) {
	fenced := func(w *nodeapi.WantedTask) { w.ServiceLabels = map[string]string{labels.Fence: "30s"} }
	const why = "no manager has answered this node since 00:01:39 (skep.fence)"
	bubble(t, func(t *testing.T, n *node) {
		n.a.Connected(true)
		n.assign(true, task("t1", cluster.StateRunning, fenced), task("t2", cluster.StateRunning))
		n.after(20 * time.Second)
		n.a.Connected(false)
		n.after(19 * time.Second)
		n.a.Connected(true)
		n.after(time.Minute)
		n.is("t1", cluster.StateRunning, true, "")
		n.a.Connected(false)
		n.after(10 * time.Second)
		n.a.Connected(false) // another failed attempt
		n.after(9 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
		n.after(time.Second)
		n.is("t1", cluster.StateFailed, false, why)
		n.is("t2", cluster.StateRunning, true, "")
		if c, err := n.rt.Inspect(t.Context(), "web.1.t1"); err != nil || c.State != container.StateExited {
			t.Errorf("its container is %v, %v", c.State, err)
		}
	})
	bubble(t, func(t *testing.T, n *node) {
		n.a.Connected(true)
		n.assign(true, task("t1", cluster.StateRunning, fenced))
		n.after(time.Second)
		n.stop()
		n.boot()
		n.after(19 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
		n.after(time.Second)
		if st := n.a.Statuses()["t1"]; st.State != cluster.StateFailed {
			t.Errorf("after a restart without a manager: %+v", st)
		}
	})
}

// TestFenceIsADeadline: a task that ignores its stop signal is killed in time, whatever its grace period is.
func TestFenceIsADeadline(t *testing.T) {
	fenced := func(w *nodeapi.WantedTask) {
		w.ServiceLabels, w.Spec.ContainerSpec.StopGracePeriod = map[string]string{labels.Fence: "30s"}, new(time.Hour)
	}
	for name, meanwhile := range map[string]func(*node){
		"running":          func(*node) {},
		"already stopping": func(n *node) { n.assign(true, task("t1", cluster.StateShutdown, fenced)) },
		"daemon restarts":  func(n *node) { n.stop(); n.boot() },
	} {
		bubble(t, func(t *testing.T, n *node) {
			n.rt.IgnoreStop()
			n.a.Connected(true)
			n.assign(true, task("t1", cluster.StateRunning, fenced))
			n.after(time.Second)
			n.a.Connected(false)
			n.after(10 * time.Second)
			meanwhile(n)
			n.after(19 * time.Second)
			before := len(n.rt.Running())
			if n.after(time.Second); before != 1 || len(n.rt.Running()) != 0 {
				t.Errorf("%s: %d run a second before the deadline, and %d at it", name, before, len(n.rt.Running()))
			}
		})
	}
}

func TestFenceKillsATaskThatStartsAfterItsDeadline(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.IgnoreStop()
		n.rt.Delay("start", 5*time.Second)
		n.a.Connected(true)
		n.assign(true, task("t1", cluster.StateRunning, func(w *nodeapi.WantedTask) {
			w.ServiceLabels, w.Spec.ContainerSpec.StopGracePeriod = map[string]string{labels.Fence: "3s"}, new(time.Hour)
		}))
		n.a.Connected(false)
		n.after(6 * time.Second)
		if st := n.a.Statuses()["t1"]; st.State != cluster.StateFailed || len(n.rt.Running()) != 0 {
			t.Errorf("%d containers run, and the status is %+v", len(n.rt.Running()), st)
		}
	})
}
