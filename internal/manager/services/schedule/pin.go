package schedule

import (
	"strconv"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// placePinned places the tasks of a group for which the swarm's label skep.pin names a node, or writes why they wait. It
// returns the tasks that are not pinned.
func (p *planner) placePinned(g *group, n *requirements) (rest []*cluster.Task) {
	c, s := p.v.Cluster(), p.v.Service(g.of.service)
	if c == nil || c.Spec == nil || c.Spec.Labels[labels.Pin] == "" || s == nil {
		return g.tasks
	}
	pins := labels.Parse(c.Spec.Labels).Pin
	for _, t := range g.tasks {
		node, pinned := pins[s.Spec.Name+"."+strconv.Itoa(t.Number())]
		if !pinned {
			rest = append(rest, t)
			continue
		}
		uses := slot.Uses(p.v, t)
		switch h, obstacle := p.hosts[node], p.volumesBlocked(uses); {
		case obstacle != "":
			p.explain(t, obstacle, n)
		case h == nil:
			p.explain(t, "the label "+labels.Pin+" of the swarm names a node that is not in it", n)
		case n.obstacleOn(h, p.running(g.of.service, h)) != none:
			reason, _ := p.obstaclesOf(g.of, n, []*host{h})
			p.explain(t, "the label "+labels.Pin+" of the swarm keeps it on node "+h.node.Hostname()+" ("+reason+")", n)
		default:
			p.assume(h, g.of, n)
			p.assignAndClaim(t, h, n, uses)
		}
	}
	return rest
}
