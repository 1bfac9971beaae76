package schedule

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// Before a reboot, the tasks without data move to other nodes. The successors of the others wait for the node.

// evacuate returns the writes that move one task of each service off a host, or that record the end of that. Unlike a drain,
// it leaves a task running if no other node can take it.
func (b *balancer) evacuate(h *host) (todo reconcile.Todo) {
	busy, seen := false, map[string]bool{}
	for _, t := range b.v.TasksOn(h.node.ID) {
		s := b.v.Service(t.ServiceID)
		if s == nil || !t.MayBeAlive() || seen[s.ID] || !movable(s) || slot.RunsToEnd(s) || slot.Stays(b.v, t) {
			continue
		}
		seen[s.ID] = true
		if !slices.Contains(h.node.Reboot.Services, s.ID) { // it was not healthy, so a successor may never serve
			continue
		}
		if !t.Active() || !b.atRest(s) || !b.settled(t.Status.At, reportTime) {
			busy = true
		} else if b.refuge(t) != nil {
			todo.Add(relocate(b.v, s, t, "", slot.MovesStartFirst(s))...)
		}
	}
	if !busy && len(todo) == 0 {
		n := *h.node
		n.Reboot.Evacuated = true
		todo.Add(store.Nodes.Update(&n))
	}
	return todo
}

// atRest reports whether all tasks of a service serve, and none is being replaced.
func (b *balancer) atRest(s *cluster.Service) bool {
	return slot.Healthy(b.v, s.ID) &&
		!slices.ContainsFunc(slot.Places(b.v.TasksOf(s.ID)), func(pl slot.Place) bool { return len(pl.Wanted()) > 1 })
}

// refuge returns another host that can run a task, and counts the task there. It returns nil if there is none.
func (b *balancer) refuge(t *cluster.Task) *host {
	of := version{t.ServiceID, t.SpecVersion}
	n := b.need(of, b.v)
	for _, h := range b.order {
		if h.node.ID != t.NodeID && n.obstacleOn(h, b.running(t.ServiceID, h)) == none {
			b.assume(h, of, n)
			return h
		}
	}
	return nil
}

// placeReturning makes the tasks of a group wait for the rebooting node that has their data, and then places them there.
// It returns the other tasks.
func (p *planner) placeReturning(g *group, n *requirements) (rest []*cluster.Task) {
	h := p.rebooting
	if h == nil {
		return g.tasks
	}
	return slices.DeleteFunc(g.tasks, func(t *cluster.Task) bool {
		uses, last := slot.Uses(p.v, t), slot.Predecessor(p.v, t)
		home, elsewhere := last != nil && last.NodeID == h.node.ID, false
		for _, u := range uses {
			if at := slot.Home(p.v, u.Volume); at != "" && (u.Own || u.Keep) {
				home, elsewhere = home || at == h.node.ID, elsewhere || at != h.node.ID // a restore may have moved it
			}
		}
		switch {
		case !home || elsewhere || !slot.Stays(p.v, t):
			return false
		case h.node.Rebooting() || !h.node.Up():
			p.explain(t, statustext.WaitsFor+"the reboot of node "+h.node.Hostname(), n)
		case slices.ContainsFunc(uses, func(u slot.Use) bool { return u.Keep }), p.volumesBlocked(uses) != "", p.memberOf(t.ServiceID) != nil:
			return false // placeWithData has more checks
		case n.obstacleOn(h, p.running(t.ServiceID, h)) == none:
			p.assume(h, g.of, n)
			p.assignAndClaim(t, h, n, uses)
		case p.soonFree(n, t, h):
		default:
			return false
		}
		return true
	})
}
