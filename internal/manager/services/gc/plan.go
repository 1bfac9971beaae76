// Package gc deletes what is no longer needed: tasks beyond the task history limit, removed tasks
// that have ended, tasks of removed nodes, and removed networks without tasks.
package gc

import (
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// OrphanAfter is how long a node must be down before its tasks are deleted.
const OrphanAfter = 24 * time.Hour

// LeasedFor is how long a removed network waits for its IPAM plugin to release its addresses.
const LeasedFor = time.Hour

const defaultHistory = 5

// memory is what a pass knows from the last one, so that it checks only changes.
type memory struct {
	memo     *reconcile.Memo
	changes  reconcile.Changes
	nodes    []*cluster.Node
	services reconcile.ServiceChanges
	wakeAt   time.Time
}

func newMemory() *memory { return &memory{memo: reconcile.NewTaskMemo()} }

// Plan returns the writes that delete what is no longer needed, and the time of the next check.
// After the first call it checks only what has changed.
func (m *memory) Plan(now time.Time, v store.View) (todo reconcile.Todo, wakeAt time.Time) {
	m.memo.Begin(v)
	p := &planner{now: now, v: v, deletedIDs: map[string]bool{}}
	for _, t := range m.tasksToCheck(now, v) {
		p.task(t)
	}
	m.wakeAt = reconcile.Sooner(m.wakeAt, p.wakeAt)
	m.memo.Services(now, v, &p.todo, func(s *cluster.Service, tasks []*cluster.Task) time.Time {
		if p.history(s, tasks) {
			return now // check again in the next pass
		}
		return time.Time{}
	})
	for _, n := range v.Networks() {
		p.network(n)
	}
	return p.todo, m.wakeAt
}

// tasksToCheck returns the tasks to check: those that have changed, and those whose node or service has.
// When a node has been down for long enough, it returns all tasks.
func (m *memory) tasksToCheck(now time.Time, v store.View) []*cluster.Task {
	tasks, _ := m.changes.Since(v)
	nodes, goneNodes := store.Diff(m.nodes, v.Nodes(), func(n *cluster.Node) string { return n.ID })
	_, goneServices := m.services.Since(v)
	m.nodes = v.Nodes()
	if !m.wakeAt.IsZero() && !now.Before(m.wakeAt) {
		m.wakeAt = time.Time{}
		return v.Tasks()
	}
	if len(nodes)+len(goneNodes)+len(goneServices) == 0 {
		return tasks
	}
	tasks = slices.Clone(tasks) // it may be a list of the store
	for _, n := range slices.Concat(nodes, goneNodes) {
		tasks = append(tasks, v.TasksOn(n.ID)...)
	}
	for _, s := range goneServices {
		tasks = append(tasks, v.TasksOf(s.ID)...)
	}
	slices.SortFunc(tasks, func(a, b *cluster.Task) int { return strings.Compare(a.ID, b.ID) })
	return slices.Compact(tasks)
}

type planner struct {
	now        time.Time
	v          store.View
	todo       reconcile.Todo
	wakeAt     time.Time
	deletedIDs map[string]bool
}

// task deletes a task that is removed or has no history, orphans one whose node is lost, and removes one whose service
// is gone.
func (p *planner) task(t *cluster.Task) {
	ended := t.Status.State.Terminal()
	switch {
	case t.Desired == cluster.StateRemove && (ended || t.Status.State < cluster.StateAssigned):
		p.forget(t)
	case t.Attach != nil && ended:
		p.forget(t) // a container outside of services has no history
	case !ended && p.lost(t):
		p.todo.Add(store.SetStatus(t.ID, cluster.Status{
			State: cluster.StateOrphaned, Message: "task's node is gone", ContainerID: t.Status.ContainerID,
		}))
	case t.Attach == nil && t.Desired != cluster.StateRemove && p.v.Service(t.ServiceID) == nil:
		c := *t
		c.Desired = cluster.StateRemove
		p.todo.Add(store.UpdateTask(&c))
	}
}

// lost reports whether the node of a task will not report again: it was removed, or has been down
// for too long.
func (p *planner) lost(t *cluster.Task) bool {
	if t.NodeID == "" {
		return false
	}
	n := p.v.Node(t.NodeID)
	if n == nil {
		return true
	}
	if n.Status.State != swarm.NodeStateDown || n.Status.Since.IsZero() {
		return false
	}
	if at := reconcile.After(n.Status.Since, OrphanAfter, p.now); at.After(p.now) {
		p.wakeAt = reconcile.Sooner(p.wakeAt, at)
		return false
	}
	return true
}

// forget deletes a task, once in a pass.
func (p *planner) forget(t *cluster.Task) {
	if !p.deletedIDs[t.ID] {
		p.deletedIDs[t.ID] = true
		p.todo.Add(store.DeleteTask(t))
	}
}

// history deletes the oldest ended tasks of a place beyond the task history limit, and reports
// whether there were any.
func (p *planner) history(s *cluster.Service, tasks []*cluster.Task) (deleted bool) {
	limit := p.limit(s)
	if limit < 0 {
		return false
	}
	for _, pl := range slot.Places(tasks) {
		keep := limit
		if len(pl.Wanted()) == 0 {
			keep = max(keep, 1) // the last task says how the place ended
		}
		excess := p.remaining(pl) - keep
		if excess <= 0 {
			continue
		}
		evidence := append(p.evidence(s, pl), p.failedRevisions(s)...)
		for _, t := range pl.Tasks[:len(pl.Tasks)-1] {
			// The last task of the place and the evidence stay, as do tasks that are wanted or have not ended.
			// Status.Ended is set while the node still has the task's volumes mounted.
			if excess > 0 && !slices.Contains(evidence, t) && t.Desired > cluster.StateRunning &&
				t.Status.State.Terminal() && t.Status.Ended == 0 && !p.deletedIDs[t.ID] {
				p.forget(t)
				excess, deleted = excess-1, true
			}
		}
	}
	return deleted
}

// evidence returns the tasks of a place that stay whatever the limit is, because problems are found from them: the last
// failure and the last success of a schedule, and otherwise the last failures in a row.
func (p *planner) evidence(s *cluster.Service, pl slot.Place) (tasks []*cluster.Task) {
	scheduled, outdated := slot.ScheduleOf(s) != nil, slot.NewOutdated(s, p.v)
	if scheduled {
		tasks = append(tasks, pl.LastFailed())
	}
	for _, t := range slices.Backward(pl.Tasks) {
		switch {
		case scheduled && t.Status.State == cluster.StateComplete:
			return append(tasks, t)
		case scheduled || !t.Status.State.Terminal():
		case len(tasks) == slot.CrashLoop || !t.EndedByItself() || t.Iteration != s.JobIteration || outdated.Has(t):
			return tasks
		default:
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// failedRevisions returns the tasks that have failed the last revisions of a service's stack. The history and the dashboard
// lead to their logs.
func (p *planner) failedRevisions(s *cluster.Service) (tasks []*cluster.Task) {
	const revisions = 10

	stack := s.Spec.Labels[cluster.LabelStack]
	history := store.History(p.v, stack)
	for _, r := range history {
		if r.Failure != nil && history.Newest().Number-r.Number < revisions {
			tasks = append(tasks, p.v.Task(r.Failure.TaskID))
		}
	}

	return tasks
}

func (p *planner) remaining(pl slot.Place) (n int) {
	for _, t := range pl.Tasks {
		if !p.deletedIDs[t.ID] {
			n++
		}
	}
	return n
}

// limit returns how many tasks of a place are kept; negative means all. A limit of restart
// attempts needs one more, because attempts are counted from the history. Updates also read
// failures from it, so during an update the limit is at least defaultHistory.
func (p *planner) limit(s *cluster.Service) int {
	if r := slot.RestartOf(s.Spec); r.MaxAttempts > 0 {
		return r.MaxAttempts + 1
	}
	limit := defaultHistory
	if c := p.v.Cluster(); c != nil && c.Spec != nil && c.Spec.Orchestration.TaskHistoryRetentionLimit != nil {
		limit = int(*c.Spec.Orchestration.TaskHistoryRetentionLimit)
	}
	if u := s.Update; limit >= 0 && u != nil &&
		(u.State == swarm.UpdateStateUpdating || u.State == swarm.UpdateStateRollbackStarted) {
		limit = max(limit, defaultHistory)
	}
	return limit
}

// network deletes a network that users have removed when it has no tasks left.
func (p *planner) network(n *cluster.Network) {
	if !n.PendingDelete {
		return
	}
	for _, t := range p.v.TasksIn(n.ID) {
		if !t.Status.State.Terminal() {
			return
		}
	}
	if n.Leased.HasSubnets() { // wait until the plugin has released the addresses, or until LeasedFor
		if at := reconcile.After(n.UpdatedAt, LeasedFor, p.now); at.After(p.now) {
			p.wakeAt = reconcile.Sooner(p.wakeAt, at)
			return
		}
	}
	p.todo.Add(store.Networks.Delete(n))
}
