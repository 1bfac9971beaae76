package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// The services of a slot.Group run on one node. That node is not stored: it follows from where their data and their tasks
// are. Package moves brings the data together, and gather the tasks without data.

// groupNode is the node of a group.
type groupNode struct {
	host   *host  // nil if no node suits the group, or the one with its data is lost
	reason string // why host is nil
	volume string // a volume that ties the group to the node, or ""
}

// nodeOf returns the node that has the data of a group, or else the best one for all its members.
func (l *ledger) nodeOf(v store.View, g slot.Group) groupNode {
	if data := g.Data(v); len(data) > 0 {
		id, volume := data[0].NodeID, slices.Concat(data[0].Fixed, data[0].Movable)[0]
		if v.Node(id).Down() {
			node := slot.NodeName(v, v.LocalVolume(volume), id)
			return groupNode{volume: volume, reason: fmt.Sprintf("their volume %s is on node %s, which is lost", volume, node)}
		}
		return groupNode{host: l.hosts[id], volume: volume}
	}
	var best *host
	var bestRank []int
	var counts [obstacles]int
	for _, h := range l.order {
		o := l.groupObstacle(v, g, h)
		counts[o]++
		if rank := l.groupRank(g, h, o); rank != nil && (best == nil || slices.Compare(rank, bestRank) < 0) {
			best, bestRank = h, rank
		}
	}
	if best == nil {
		counts[constraint], counts[platform] = counts[constraint]+counts[platform], 0 // there is no single image to name
		return groupNode{reason: "no node suits them all (" + cmp.Or(explanation(counts, nil), "there is no node") + ")"}
	}
	return groupNode{host: best}
}

// groupRank orders the hosts for a group without data, the lowest first. o is the host's groupObstacle. It returns nil for
// a host that is no candidate.
func (l *ledger) groupRank(g slot.Group, h *host, o obstacle) []int {
	tasks, failures := 0, 0
	for _, s := range g {
		tasks += l.running(s.ID, h)
		failures += l.failures(version{s.ID, s.SpecVersion}, h)
	}
	// A group does not leave its node for these obstacles, which may end when an old task has stopped or the node has reconnected.
	temporary := slices.Contains([]obstacle{unavailable, resources, portTaken, volumes}, o)
	switch {
	case h.node.Down() || h.node.Draining() || tasks == 0 && o != none:
		return nil
	case tasks > 0 && o == none:
		return []int{0, -tasks}
	case tasks > 0 && temporary && !g.MustLeave(h.node):
		return []int{1, -tasks}
	case tasks > 0:
		return []int{4, -tasks}
	case h.diskFull():
		return []int{3, failures, h.total}
	}
	return []int{2, failures, h.total}
}

// groupObstacle returns why a host cannot run all tasks of a group.
func (l *ledger) groupObstacle(v store.View, g slot.Group, h *host) obstacle {
	sum := &requirements{generic: map[string]int64{}}
	for _, s := range g {
		n, missing := l.need(version{s.ID, s.SpecVersion}, v), int64(0)
		if r := s.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
			missing = max(0, int64(*r.Replicas)-int64(l.running(s.ID, h)))
		}
		o := n.classObstacle(h.class)
		if o == none && !cluster.MatchAll(n.ofOneNode, h.node) {
			o = constraint
		}
		if o == none && missing > 0 && l.running(s.ID, h) == 0 {
			o = n.hostObstacle(h, 0)
		}
		if o != none {
			return o
		}
		sum.cpu, sum.mem = sum.cpu+missing*n.cpu, sum.mem+missing*n.mem
		for kind, count := range n.generic {
			sum.generic[kind] += missing * count
		}
	}
	if !h.hasRoom(sum) {
		return resources
	}
	return none
}

// memberOf returns the member of a group whose node the tasks of a service use: the service itself, or the one whose
// command it runs. It returns nil if there is none.
func (p *planner) memberOf(serviceID string) *cluster.Service {
	s := p.v.Service(serviceID)
	if s != nil && s.HookOf != nil {
		s = p.v.Service(s.HookOf.Service)
	}
	if !slot.InGroup(s) {
		return nil
	}
	return s
}

// groupHost returns the node of a member's group for a task, or why the task waits.
func (p *planner) groupHost(member *cluster.Service, of version, n *requirements) (h *host, reason string) {
	at, known := p.groupNodes[slot.GroupName(member)]
	if !known {
		at = p.nodeOf(p.v, slot.GroupOf(member, p.groupedServices.In(p.v)))
		p.groupNodes[slot.GroupName(member)] = at
	}
	if h = at.host; h != nil && n.obstacleOn(h, p.running(of.service, h)) == none {
		return h, ""
	}
	t := p.transferOf(at.volume)
	if t != nil && t.Busy() {
		return nil, cmp.Or(p.beingRestored(at.volume), statustext.WaitsFor+"volume "+at.volume+", which is being moved")
	}
	reason = "the label " + labels.OneNode + " keeps it with other services"
	if h == nil {
		return nil, reason + ", and " + at.reason
	}
	obstacle, _ := p.obstaclesOf(of, n, []*host{h})
	reason += " on node " + h.node.Hostname() + " (" + obstacle + ")"
	if t != nil && t.Automatic && t.Phase == cluster.TransferFailed {
		reason += ", and their data cannot move: " + t.Err
	}
	return nil, reason
}

// reportTime is how long a node has to report the anonymous volumes of a task, before the task counts as one without data.
const reportTime = 5 * time.Second

// gather returns the writes that replace tasks without data that are not on the node of their group, at most one for each
// service.
func (b *balancer) gather(g slot.Group) (writes [][]store.Change) {
	if c := b.v.Cluster(); c != nil && c.Spec != nil && c.Spec.Labels[labels.Pin] != "" { // the replacement would return
		return nil
	}
	h := b.nodeOf(b.v, g).host
	if h == nil || g.MustLeave(h.node) {
		return nil
	}
	for _, s := range g {
		of := version{s.ID, s.SpecVersion}
		t, n := b.stray(s, h), b.need(of, b.v)
		if t != nil && movable(s) && n.obstacleOn(h, b.running(s.ID, h)) == none &&
			b.settled(s.UpdatedAt, reportTime) && b.settled(t.Status.At, reportTime) {
			b.assume(h, of, n)
			writes = append(writes, relocate(b.v, s, t, "", cluster.StartsFirst(s.Spec) && slot.MayOverlap(b.v, t)))
		}
	}
	return writes
}

// stray returns a task of a service that keeps no data and runs on another host than h. It returns nil while a task of the
// service starts or is being replaced.
func (b *balancer) stray(s *cluster.Service, h *host) (found *cluster.Task) {
	for _, pl := range slot.Places(b.v.TasksOf(s.ID)) {
		switch wanted := pl.Wanted(); {
		case len(wanted) == 0:
		case len(wanted) > 1 || wanted[0].Status.State != cluster.StateRunning:
			return nil
		case wanted[0].NodeID != h.node.ID && !slices.ContainsFunc(slot.Uses(b.v, wanted[0]), func(u slot.Use) bool { return u.Keep }):
			found = wanted[0]
		}
	}
	return found
}
