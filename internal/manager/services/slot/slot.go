// Package slot contains the rules about services, places and tasks that several control loops
// share. Loops do not call each other, so what services and rollout must decide alike is here.
package slot

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/statustext"
)

// Place is a slot of a replicated service or a node of a global one, with all its tasks: wanted,
// stopping and ended ones.
type Place struct {
	Key   cluster.SlotKey
	Tasks []*cluster.Task // oldest first
}

// Places groups the tasks of a service by place, ordered by slot and node. A task that has ended
// but still has volumes mounted counts as ended.
func Places(tasks []*cluster.Task) []Place {
	out, all := make([]Place, 0, len(tasks)), make([]*cluster.Task, 0, len(tasks))
	for _, t := range tasks {
		k := t.Key()
		if len(out) == 0 || out[len(out)-1].Key != k {
			out = append(out, Place{Key: k, Tasks: all[len(all):]})
		}
		all = append(all, t.Seen())
		p := &out[len(out)-1]
		p.Tasks = p.Tasks[:len(p.Tasks)+1] // with t
	}
	for i := range out {
		p := &out[i]
		p.Tasks = slices.Clip(p.Tasks)
		slices.SortStableFunc(p.Tasks, func(a, b *cluster.Task) int {
			return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
		})
	}
	return out
}

// Wanted returns the tasks of the place that should run now or later.
func (p Place) Wanted() []*cluster.Task {
	var out []*cluster.Task
	for _, t := range p.Tasks {
		if t.Desired <= cluster.StateRunning {
			out = append(out, t)
		}
	}
	return out
}

// Finished returns the last task of the place if it ended by itself and the restart policy does
// not replace it; otherwise nil. Such a place stays empty.
func (p Place) Finished(policy func(*cluster.Task) Restart) *cluster.Task {
	wanted := func(t *cluster.Task) bool { return t.Desired <= cluster.StateRunning }
	if len(p.Tasks) == 0 || slices.ContainsFunc(p.Tasks, wanted) {
		return nil
	}
	last := p.Tasks[len(p.Tasks)-1]
	if last.Desired != cluster.StateShutdown || !last.EndedByItself() || policy(last).ShouldReplace(last, p.Tasks) {
		return nil
	}
	return last
}

// UpdateOf returns the settings of updates or rollbacks with their defaults filled in.
func UpdateOf(config *swarm.UpdateConfig) swarm.UpdateConfig {
	c := swarm.UpdateConfig{Parallelism: 1}
	if config != nil {
		c = *config
	}
	if c.Monitor <= 0 {
		c.Monitor = 5 * time.Second
	}
	c.FailureAction = cmp.Or(c.FailureAction, swarm.UpdateFailureActionPause)
	c.Order = cmp.Or(c.Order, swarm.UpdateOrderStopFirst)
	return c
}

// OldTaskTimeout is how long a replacement waits for the old task to stop, in addition to StopWait. After that it
// starts anyway, unless its node finds that the old task has one of its volumes.
const OldTaskTimeout = time.Minute

// StopWait returns how long a replacement waits for a task with taskSpec to stop: the whole stop grace period that users
// have set, or 0 if they have set none or the service's current spec lets tasks overlap.
func StopWait(taskSpec, current *swarm.ServiceSpec) time.Duration {
	if period := cluster.StopGracePeriod(taskSpec, current); period != nil && !cluster.StartsFirst(current) {
		return *period
	}
	return 0
}

// RoomTimeout is how long a task of a start-first update waits for a node with room for both
// tasks. After that the old task is stopped first.
const RoomTimeout = 5 * time.Second

// Standby is the desired state of a new task that gets its images while the task that it replaces still serves. It is
// placed as if that task had ended. Package rollout stops the old task when the new one is prepared, and package
// replicas then starts the new one.
const Standby = cluster.StateAccepted

// NewTask returns a task for a place, with the current spec of the service. The id is set when it
// is written.
func NewTask(v SiteView, svc *cluster.Service, key cluster.SlotKey, desired cluster.State, notBefore time.Time) *cluster.Task {
	return &cluster.Task{
		ServiceID: svc.ID, SpecVersion: svc.SpecVersion, Slot: key.Slot, NodeID: key.NodeID,
		Desired: desired, NotBefore: notBefore, Iteration: svc.JobIteration, Unchecked: Checked(v, svc),
		Status: cluster.Status{State: cluster.StateNew, Message: "created"},
	}
}

// FailedCheck returns the output of the health check of a task that starts slowly, or else of the last task that has
// ended by itself. It returns "" if that task was not unhealthy.
func FailedCheck(tasks []*cluster.Task) (last string) {
	var ended time.Time
	for _, t := range tasks {
		_, output, found := strings.Cut(t.Status.Message, statustext.LastCheck)
		if found && t.Active() && t.Status.StartsSlowly() {
			return output
		} else if t.EndedByItself() && t.Status.At.After(ended) {
			last, ended = output, t.Status.At
		}
	}
	return last
}
