package schedule

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// A written copy of shipped files brings the tasks that have it to its node. These ran anywhere before the write, so a task
// that cannot run there keeps running elsewhere, on a copy of its own.

// noRoomAtCopy reports whether the node with a written copy is up but cannot take a task, while another service or another
// replica needs the copy there. The task then runs elsewhere, without the copy's writes.
func noRoomAtCopy(p *planner, of version, n *requirements, t *cluster.Task, u slot.Use) bool {
	h := p.hosts[slot.Home(p.v, u.Volume)]
	if h == nil || !h.node.Ready() || h.node.Draining() || n.obstacleOn(h, p.running(of.service, h)) == none {
		return false
	}
	return u.Follows || otherReplicas(p, t, h) > 0
}

// otherReplicas returns how many tasks a host has of the service of t, in other slots.
func otherReplicas(p *planner, t *cluster.Task, h *host) int {
	count := p.running(t.ServiceID, h)
	for _, old := range p.v.TasksAt(t.ServiceID, t.Key()) {
		if k := p.tasks[old.ID]; k != nil && k.active && k.host == h {
			count--
		}
	}
	return count
}

// formerCopy returns the host of a task's predecessor if that host has a written copy and can run the task, or else nil.
// A copy that is still unwritten can count too, since the predecessor may write to it until it stops.
func formerCopy(p *planner, of version, n *requirements, t *cluster.Task, uses []slot.Use) *host {
	s := p.v.Service(t.ServiceID)
	if s == nil || !slot.HasCopies(s) {
		return nil
	}
	last := slot.Predecessor(p.v, t)
	if last == nil || p.hosts[last.NodeID] == nil {
		return nil
	}
	h := p.hosts[last.NodeID]
	written := slices.ContainsFunc(uses, func(u slot.Use) bool { return u.Copy && u.Volume.CopyOn(last.NodeID) != nil })
	// An unwritten copy is worth staying for only if the task has no volumes, and nothing speaks for another node.
	mayWrite := len(uses) == 0 && len(n.spread) == 0 && p.failures(of, h) == 0 && otherReplicas(p, t, h) == 0 && !h.diskFull()
	if (written || mayWrite) && n.obstacleOn(h, p.running(of.service, h)) == none {
		return h
	}
	return nil
}

// writeSettling is how long the other nodes get to report that their copies are written too.
const writeSettling = 15 * time.Second

// joinCopy returns the writes that replace one task which runs on another node than its written copy, or nil. The new task
// goes to the node of the copy or, if that node is being drained, causes the copy to move.
func (b *balancer) joinCopy(svc *cluster.Service) []store.Change {
	for _, t := range b.v.TasksOf(svc.ID) {
		if !t.Active() || !t.Status.Serving || !b.v.Node(t.NodeID).Ready() {
			continue
		}
		for _, u := range slot.Uses(b.v, t) {
			home := b.hosts[slot.Home(b.v, u.Volume)]
			awayFromCopy := u.Copy && u.Keep && home != nil && home.node.Ready() && u.Volume.CopyOn(t.NodeID) == nil
			if !awayFromCopy || u.Volume.Hold != nil || u.Volume.Missing() ||
				!b.settled(u.Volume.CreatedAt, writeSettling) || !b.settled(t.CreatedAt, writeSettling) {
				continue
			}
			switch s := b.standing(svc, 1 /* budget */); {
			case s.free <= 0 || !slices.Contains(s.steady, t): // the task must not move now
			case home.node.Draining(), s.need.obstacleOn(home, b.running(svc.ID, home)) == none:
				return relocate(b.v, svc, t, "" /* the next pass chooses the node */, cluster.StartsFirst(svc.Spec) && !u.Own)
			}
		}
	}
	return nil
}
