package agent

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Connected records whether this node is connected to a manager. It never blocks.
func (a *Agent) Connected(yes bool) {
	a.cfg.Network.Connected(yes)
	select {
	case <-a.connected: // replace an unread value
	default:
	}
	select {
	case a.connected <- yes:
	default:
	}
}

// fence tracks how long the node has been disconnected from the managers, and which tasks must then stop. Run
// owns it.
type fence struct {
	lostAt time.Time                // when the connection to the managers was lost; zero while there is one
	after  map[string]time.Duration // timeouts by task, for tasks with the fence label
}

// track records how long a task may keep running without a manager.
func (f *fence) track(t *cluster.WantedTask) {
	if d := labels.Parse(t.ServiceLabels).Fence; d > 0 {
		f.after[t.ID] = d
	} else {
		delete(f.after, t.ID)
	}
}

// setConnected records whether a manager is connected.
func (f *fence) setConnected(connected bool, now time.Time) {
	switch {
	case connected:
		f.lostAt = time.Time{}
	case f.lostAt.IsZero():
		f.lostAt = now
	}
}

// due returns a channel that fires when the next task must stop, or nil if none must.
func (f *fence) due() <-chan time.Time {
	if f.lostAt.IsZero() || len(f.after) == 0 {
		return nil
	}
	first := maxWait
	for _, d := range f.after {
		first = min(first, d)
	}
	return time.After(time.Until(f.lostAt.Add(first)))
}

// maxWait caps the timer of due.
const maxWait = 24 * time.Hour

// takeExpired removes and returns the tasks that have run without a manager for too long.
func (f *fence) takeExpired(now time.Time) (ids []string) {
	for id, d := range f.after {
		if !f.lostAt.IsZero() && now.Sub(f.lostAt) >= d {
			ids = append(ids, id)
			delete(f.after, id)
		}
	}
	return ids
}

// stopFenced stops tasks that the managers may have replaced on other nodes by now.
func (a *Agent) stopFenced(ids []string) {
	for _, id := range ids {
		a.log.Warn("no manager is reachable: stopping the task because of its service's fence label", "task", id, "since", a.fence.lostAt)
		a.send(id, taskUpdate{fenceErr: fmt.Sprintf("no manager has answered this node since %s (%s)",
			a.fence.lostAt.UTC().Format(time.TimeOnly), labels.Fence)})
	}
}
