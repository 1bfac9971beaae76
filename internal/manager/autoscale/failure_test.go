package autoscale

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/store"
)

func TestWhatKeepsAServiceFromScalingIsRecorded(t *testing.T) {
	w := newWorld(t, 2)
	w.load = 1
	wants := func(after time.Duration, want string) {
		t.Helper()
		w.run(after)
		if got := w.st.View().Service("web").ScaleErr; !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	w.silent = 100
	wants(30*time.Second, "")
	wants(time.Minute, "no node reports")
	w.p = newPlanner()
	wants(interval, "no node reports") // a new leader keeps it
	w.silent = 0
	wants(interval, "")

	old := w.st.View().TasksOf("web")[1]
	waiting := &cluster.Task{ID: "waiting", ServiceID: "web", SpecVersion: old.SpecVersion, Slot: old.Slot, Desired: cluster.StateRunning}
	w.write(store.DeleteTask(old), store.CreateTask(waiting), store.SetStatus("waiting", cluster.Status{State: cluster.StatePending, Err: "no suitable node"}))
	wants(2*time.Minute, "a replica waits: no suitable node")
}
