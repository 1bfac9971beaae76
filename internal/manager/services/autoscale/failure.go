package autoscale

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// failAfter is how long measurements must be missing to count as a failure.
const failAfter = time.Minute

// failure returns the value for cluster.Service.ScaleErr. Package conditions itself finds replicas that do not run.
func (w *watched) failure(now time.Time, v store.View, s *cluster.Service, m measurements) string {
	if !w.unmeasured(v.TasksOf(s.ID), m) {
		w.failing = time.Time{}
		return ""
	}
	if w.failing.IsZero() {
		w.failing = now
	}
	if now.Sub(w.failing) < failAfter {
		return s.ScaleErr
	}
	return "no node reports the CPU and memory usage of its tasks"
}

// unmeasured reports whether a service scales by CPU or memory and has running tasks, none of which has a measurement.
func (w *watched) unmeasured(tasks []*cluster.Task, m measurements) (missing bool) {
	if w.options.ScaleCPU == 0 && w.options.ScaleMemory == 0 {
		return false
	}
	for _, t := range tasks {
		if !t.Active() || t.Status.State != cluster.StateRunning {
			continue
		}
		if _, has := m.task(t.NodeID, t.ID); has {
			return false
		}
		missing = true
	}
	return missing
}
