package schedule

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// holdFenced writes why the tasks of a group with the label skep.fence wait for their predecessors. It returns the others.
func (p *planner) holdFenced(g *group, n *requirements) (rest []*cluster.Task) {
	if p.v.Service(g.of.service).Options().Fence == 0 {
		return g.tasks
	}
	return slices.DeleteFunc(g.tasks, func(t *cluster.Task) bool {
		reason := p.fenceReason(t)
		if reason != "" {
			p.explain(t, reason+" ("+labels.Fence+")", n)
		}
		return reason != ""
	})
}

// fenceReason returns what a task waits for while its predecessor may still run on a node that was lost, or "".
func (p *planner) fenceReason(t *cluster.Task) string {
	for _, old := range p.v.TasksAt(t.ServiceID, t.Key()) {
		node := p.v.Node(old.NodeID)
		if node == nil || !old.MayBeAlive() || old.Desired <= cluster.StateRunning {
			continue
		}
		reason := statustext.WaitsFor + "node " + node.Hostname() + " to stop the previous task"
		if end := reconcile.After(node.Status.Since, slot.FenceWait(p.v, old), p.now); node.Down() && end.After(p.now) {
			p.fenceEnd = reconcile.Sooner(p.fenceEnd, end)
			return reason + ", until " + end.UTC().Format(time.TimeOnly) + " UTC"
		}
		if !node.Down() && t.Desired == cluster.StateRunning && t.CreatedAt.Before(node.Status.Since) { // it has returned, and will report the end
			return reason
		}
	}
	return ""
}
