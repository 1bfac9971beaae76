package autoscale

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
)

const (
	// failAfter is how long an obstacle must last to count as a failure.
	failAfter = time.Minute
	// crashTime is how long a place counts as failing after a task has failed, although the next one runs.
	crashTime = 30 * time.Second
)

// failure returns the value for cluster.Service.ScaleErr. It keeps the first reason until the failure ends.
func (w *watched) failure(now time.Time, v store.View, s *cluster.Service, m measurements) string {
	reason := w.obstacle(now, v, s, m)
	if reason == "" {
		w.failing = time.Time{}
		return ""
	}
	if w.failing.IsZero() {
		w.failing = now
	}
	if now.Sub(w.failing) < failAfter {
		return s.ScaleErr
	}
	return cmp.Or(s.ScaleErr, reason)
}

// obstacle returns what keeps the running tasks of a service from following the load now, or "".
func (w *watched) obstacle(now time.Time, v store.View, s *cluster.Service, m measurements) string {
	running, measured := false, w.options.ScaleCPU == 0 && w.options.ScaleMemory == 0
	for _, pl := range slot.Places(v.TasksOf(s.ID)) {
		i := slices.IndexFunc(pl.Tasks, (*cluster.Task).Active)
		if i < 0 {
			continue
		}
		t, failed := pl.Tasks[i], pl.LastFailed()
		runs := t.Status.State == cluster.StateRunning
		switch {
		case t.Status.State < cluster.StateAssigned && t.Status.Err != "":
			return "a replica waits: " + t.Status.Err
		case failed != nil && (now.Sub(failed.Status.At) < crashTime || t.Desired == cluster.StateReady):
			return "a replica keeps failing: " + cmp.Or(failed.Status.Err, failed.Status.Message)
		case runs:
			_, has := m.task(t.NodeID, t.ID)
			running, measured = true, measured || has
		}
	}
	if running && !measured {
		return "no node reports the CPU and memory usage of its tasks"
	}
	return ""
}
