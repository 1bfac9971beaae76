package conditions

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// apart returns why the services of a group with the label skep.one-node run on several nodes, or "". Only the first member
// of a group has this condition, and not while data of the group moves.
func apart(v store.View, s *cluster.Service) string {
	if !slot.InGroup(s) {
		return ""
	}
	g := slot.GroupOf(s, v.Services())
	moves := func(t *cluster.Transfer) bool { return !t.Ended() && slices.Contains(t.Services, s.ID) }
	if g[0].ID != s.ID || slices.ContainsFunc(store.Transfers.List(v), moves) {
		return ""
	}
	var first *cluster.Task
	for _, member := range g {
		for _, t := range v.TasksOf(member.ID) {
			switch {
			case !t.Active() || v.Node(t.NodeID).Down() || cluster.Job(member.Spec):
			case first == nil:
				first = t
			case t.NodeID != first.NodeID:
				return fmt.Sprintf("despite the label %s, %s runs on node %s and %s on node %s: %s", labels.OneNode,
					v.Service(first.ServiceID).Spec.Name, v.Node(first.NodeID).Hostname(), member.Spec.Name, v.Node(t.NodeID).Hostname(), whyApart(v, g))
			}
		}
	}
	return ""
}

func whyApart(v store.View, g slot.Group) string {
	if !slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool { return !n.Down() && !g.MustLeave(n) }) {
		return "no available node meets the constraints of all these services"
	}
	for i, d := range g.Data(v) {
		if len(d.Fixed) > 0 && (i > 0 || g.MustLeave(v.Node(d.NodeID))) {
			return "the " + slot.Volumes(d.Fixed) + " cannot be moved automatically. Use 'skep volume move'"
		}
	}
	return "tasks move when their updates have ended and one node has the resources and ports for them"
}
