// Package schedule assigns tasks to nodes. Filters select the nodes that can run a task, and an
// order selects the best one. If there is none, the task's status says why. For services with the
// label labels.Rebalance it also moves tasks to better nodes. The leader runs it.
//
// It writes the node and the state ASSIGNED of tasks, the reason why a task waits, the end of
// waiting tasks that are no longer wanted, the replacements of tasks that move, the first home of
// volumes and the node of transfers.
package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Docker's texts for the status of tasks.
const (
	assigned  = "scheduler assigned task to node"
	confirmed = "scheduler confirmed task can run on preassigned node"
	waiting   = "pending task scheduling"
	obsolete  = "task was no longer wanted before it had a node"
)

// group contains the waiting tasks of one version of a service, which have the same requirements.
type group struct {
	of    version
	tasks []*cluster.Task
}

// Plan returns the writes that place waiting tasks. It updates the ledger from v and adds the
// placed tasks to it.
func (l *ledger) Plan(now time.Time, v store.View) reconcile.Todo {
	l.follow(now, v)
	l.fenceEnd = time.Time{}
	var todo reconcile.Todo
	var preassignedTasks, standbyTasks []*cluster.Task
	groups := map[version]*group{}
	for _, t := range l.waiting {
		switch {
		case t.Desired > cluster.StateRunning:
			todo.Add(store.SetStatus(t.ID, cluster.Status{State: cluster.StateShutdown, Message: obsolete}))
		case t.Status.State != cluster.StatePending:
		case restoreObstacle(v, t) != "":
			if reason := restoreObstacle(v, t); t.Status.Err != reason {
				todo.Add(store.SetStatus(t.ID, cluster.Status{State: cluster.StatePending, Message: waiting, Err: reason}))
			}
		case t.Desired == slot.Standby:
			standbyTasks = append(standbyTasks, t)
		case t.NodeID != "":
			preassignedTasks = append(preassignedTasks, t)
		default:
			of := version{t.ServiceID, t.SpecVersion}
			if groups[of] == nil {
				groups[of] = &group{of: of}
			}
			groups[of].tasks = append(groups[of].tasks, t)
		}
	}
	byAge(preassignedTasks)
	slices.SortFunc(todo, func(a, b []store.Change) int { return strings.Compare(a[0].ID, b[0].ID) })
	p := &planner{ledger: l, now: now, v: v, todo: todo, claims: map[string]claim{}, mounted: map[string]*host{},
		scratch: newScratch(waitingIn(groups))}
	p.todo = slices.Grow(p.todo, p.left)
	l.tentative = slices.Grow(l.tentative, p.left)
	for _, t := range preassignedTasks {
		p.confirm(t)
	}
	byAge(standbyTasks)
	for _, t := range standbyTasks {
		p.placeStandby(t)
	}
	for _, g := range sortByAge(groups) {
		p.place(g)
	}
	for _, g := range p.unplacedGroups { // last, so that the amounts of free resources are final
		p.explainAll(g)
	}
	p.placeTransfers()
	return p.todo
}

func waitingIn(groups map[version]*group) (n int) {
	for _, g := range groups {
		n += len(g.tasks)
	}
	return n
}

// sortByAge sorts groups by the age of their oldest task.
func sortByAge(groups map[version]*group) []*group {
	out := make([]*group, 0, len(groups))
	for _, g := range groups {
		byAge(g.tasks)
		out = append(out, g)
	}
	slices.SortFunc(out, func(a, b *group) int {
		return cmp.Or(a.tasks[0].CreatedAt.Compare(b.tasks[0].CreatedAt),
			strings.Compare(a.of.service, b.of.service), cmp.Compare(a.of.version, b.of.version))
	})
	return out
}

func byAge(tasks []*cluster.Task) {
	slices.SortFunc(tasks, func(a, b *cluster.Task) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.Slot, b.Slot), strings.Compare(a.ID, b.ID))
	})
}

type planner struct {
	*ledger
	now  time.Time
	v    store.View
	todo reconcile.Todo
	// claims has the homes that this pass has given to volumes, by name.
	claims map[string]claim
	// mounted has the host to which this pass has first assigned a task with a volume or directory; see sharedStorage.
	mounted map[string]*host
	// unplacedGroups has the tasks that found no node. One that was created for a node is a group of its own.
	unplacedGroups []group
	scratch
}

// scratch is memory that is reused during a pass, which may place a hundred thousand tasks.
type scratch struct {
	left           int            // how many tasks may still be placed
	copies         []cluster.Task // allocated in batches for assign
	writes         []store.Change // likewise, two for each task
	assignedStatus cluster.Status
	out            []*host      // the result of leastLoaded
	seen           []*host      // the hosts that leastLoaded has taken from the heaps
	fits           []*class     // the result of fitting
	rest           heap[ranked] // the hosts in leastLoaded that have tasks of the service or failures
}

func newScratch(waiting int) scratch {
	return scratch{
		left: waiting, assignedStatus: cluster.Status{State: cluster.StateAssigned, Message: assigned},
		rest: heap[ranked]{less: better},
	}
}

// assign returns the write that assigns a task to a node.
func (p *planner) assign(t *cluster.Task, h *host, n *requirements) []store.Change {
	if len(p.copies) == 0 {
		batch := max(1, min(p.left, 512))
		p.left -= batch
		p.copies, p.writes = make([]cluster.Task, batch), make([]store.Change, 2*batch)
	}
	c, group := &p.copies[0], p.writes[:2:2]
	p.copies, p.writes = p.copies[1:], p.writes[2:]
	*c = *t
	c.NodeID, c.Generic, c.Volumes = h.node.ID, p.assignGeneric(h, n), h.promised()
	group[0] = store.UpdateTask(c)
	group[1] = store.Change{Op: store.OpStatus, Kind: store.KindTask, ID: t.ID, Status: &p.assignedStatus}
	return group
}

// confirm assigns a task to the node that it was created for, if that node can run it.
func (p *planner) confirm(t *cluster.Task) {
	if t.ServiceID == "" { // a container outside of services already runs on its node
		p.todo.Add(store.SetStatus(t.ID, cluster.Status{State: cluster.StateAssigned, Message: confirmed}))
		return
	}
	h := p.hosts[t.NodeID]
	if h == nil {
		return // package replicas replaces it
	}
	of := version{t.ServiceID, t.SpecVersion}
	n := p.need(of, p.v)
	if p.hasData(of, n) {
		if reason := p.volumesBlocked(slot.Uses(p.v, t)); reason != "" {
			p.explain(t, reason, n)
			return
		}
	}
	if n.obstacleOn(h, p.running(t.ServiceID, h)) != none {
		p.unplacedGroups = append(p.unplacedGroups, group{of, []*cluster.Task{t}})
		return
	}
	p.assume(h, of, n)
	write := []store.Change{store.SetStatus(t.ID, cluster.Status{State: cluster.StateAssigned, Message: confirmed})}
	if resources, vols := p.assignGeneric(h, n), h.promised(); resources != nil || vols != nil {
		c := *t
		c.Generic, c.Volumes = resources, vols
		write = slices.Insert(write, 0, store.UpdateTask(&c))
	}
	p.todo.Add(write...)
}

// placeStandby places a task as if the one that it replaces had ended. It does not start before that.
func (p *planner) placeStandby(t *cluster.Task) {
	for _, old := range p.v.TasksAt(t.ServiceID, t.Key()) {
		if k := p.tasks[old.ID]; k != nil && k.active && len(k.volumes) == 0 { // preparing a task mounts its cluster volumes
			was := *k
			p.drop(k)
			defer func() { *k = was; p.add(k) }()
		}
	}
	if t.NodeID != "" {
		p.confirm(t)
	} else {
		p.place(&group{version{t.ServiceID, t.SpecVersion}, []*cluster.Task{t}})
	}
}

// assume counts a task that this pass places on a host, until the next pass.
func (l *ledger) assume(h *host, of version, n *requirements) {
	vols := l.volumes.choose(h, n.volumes)
	if vols != nil {
		h.promises = append(h.promises, vols)
	}
	l.tentative = append(l.tentative, taskUsage{host: h, need: n, of: of, active: true, holds: true, volumes: vols})
	l.add(&l.tentative[len(l.tentative)-1])
}

// place assigns the tasks of a group to nodes. If there are not enough nodes, the status of the
// other tasks says why.
func (p *planner) place(g *group) {
	if p.v.Service(g.of.service) == nil { // its tasks are about to be deleted, and would make empty volumes or ignore a fence
		return
	}
	n := p.need(g.of, p.v)
	g.tasks = p.holdFenced(g, n)
	g.tasks = p.placeReturning(g, n)
	if g.tasks = p.placePinned(g, n); p.hasData(g.of, n) {
		g.tasks = p.placeWithData(g, n)
	}
	hosts := p.selectHosts(g.of, n, len(g.tasks))
	for i, h := range hosts {
		p.todo = append(p.todo, p.assign(g.tasks[i], h, n))
		if n.named {
			p.noteMounts(g.tasks[i], h)
		}
	}
	if left := g.tasks[len(hosts):]; len(left) > 0 {
		p.unplacedGroups = append(p.unplacedGroups, group{g.of, left})
	}
}

// selectHosts selects hosts for up to count tasks, and adds the tasks to the ledger. Hosts whose disks are full only get
// the tasks that fit nowhere else.
func (p *planner) selectHosts(of version, n *requirements, count int) []*host {
	choose := p.leastLoaded
	if len(n.spread) > 0 {
		choose = p.spreadEvenly
	}
	hosts := choose(of, n, count, false)
	if len(hosts) < count && slices.ContainsFunc(p.order, (*host).diskFull) {
		hosts = slices.Clone(hosts) // leastLoaded reuses its result
		hosts = append(hosts, choose(of, n, count-len(hosts), true)...)
	}
	return hosts
}

func (h *host) diskFull() bool { return h.node.Disk.Full }

// explainAll writes why the tasks of a group wait: Docker's text, and then which resources are short.
func (p *planner) explainAll(g group) {
	n, hosts, node := p.need(g.of, p.v), p.order, g.tasks[0].NodeID
	if node != "" {
		hosts = []*host{p.hosts[node]}
	}
	reason, lackResources := p.obstaclesOf(g.of, n, hosts)
	switch {
	case node != "":
	case reason == "":
		reason = "no suitable node"
	default:
		reason = "no suitable node (" + reason + ")"
	}
	needs, free := n.shortage(lackResources)
	withFree, withoutFree := reason+needs+free, reason+needs
	for i, t := range g.tasks {
		if i < maxWithFree {
			p.explain(t, withFree, n)
		} else {
			p.explain(t, withoutFree, n)
		}
	}
}

// explain writes the reason why a task waits.
func (p *planner) explain(t *cluster.Task, reason string, n *requirements) {
	alternative := p.fitsInstead(t, n)
	if t.Status.Err != reason || t.Status.FitsIfReplaced != alternative {
		p.todo.Add(store.SetStatus(t.ID, cluster.Status{State: cluster.StatePending, Message: waiting, Err: reason, FitsIfReplaced: alternative}))
	}
}

// fitsInstead reports whether a task would fit on the node of another task in its place, if that
// task ended. An update with the order start-first may then have to stop the old task first.
func (p *planner) fitsInstead(t *cluster.Task, n *requirements) bool {
	for _, o := range p.v.TasksAt(t.ServiceID, t.Key()) {
		k := p.tasks[o.ID]
		if o.ID != t.ID && k != nil && k.active && p.fitsWithout(k, t, n) {
			return true
		}
	}
	return false
}

// fitsWithout reports whether a task would fit on the host of k, if k had ended.
func (p *planner) fitsWithout(k *taskUsage, t *cluster.Task, n *requirements) bool {
	was := *k
	p.drop(k)
	fits := n.obstacleOn(was.host, p.running(t.ServiceID, was.host)) == none
	*k = was
	p.add(k)
	return fits
}

// leastLoaded selects hosts for up to count tasks: those with the fewest tasks of the service, then
// those with the fewest tasks in total. Hosts without a task of the service are taken from the
// heaps of the classes, so that placing a small group does not look at every node. Hosts with a full disk are
// skipped unless allowFullDisk is set.
func (p *planner) leastLoaded(of version, n *requirements, count int, allowFullDisk bool) []*host {
	classes := p.fitting(n)
	out, seen, rest := p.out[:0], p.seen[:0], &p.rest // seen: hosts that were removed from their heaps
	rest.items = rest.items[:0]
	for len(out) < count {
		h := popLeastLoaded(classes)
		if h == nil {
			break
		}
		seen = append(seen, h)
		if h.diskFull() && !allowFullDisk {
			continue
		}
		ofService, failures := p.running(of.service, h), p.failures(of, h)
		if ofService > 0 || failures > 0 {
			rest.push(ranked{h, failures, ofService})
			continue
		}
		if n.hostObstacle(h, 0) != none {
			continue
		}
		p.assume(h, of, n)
		out = append(out, h)
		rest.push(ranked{h, 0, 1})
	}
	for len(out) < count && len(rest.items) > 0 {
		r := rest.pop()
		if n.hostObstacle(r.host, r.ofService) != none {
			continue
		}
		p.assume(r.host, of, n)
		out = append(out, r.host)
		r.ofService++
		rest.push(r)
	}
	for _, h := range seen {
		h.class.put(h)
	}
	for _, c := range classes {
		c.stale = false // put has restored the heap
	}
	p.out, p.seen = out, seen
	return out
}

// fitting returns the classes whose nodes can run the tasks, with their hosts as heaps.
func (p *planner) fitting(n *requirements) []*class {
	out := p.fits[:0]
	for _, c := range p.classes {
		if n.classObstacle(c) != none {
			continue
		}
		if c.stale {
			h := heap[*host]{items: c.hosts, less: lessLoaded}
			h.init()
			c.stale = false
		}
		out = append(out, c)
	}
	p.fits = out
	return out
}

// popLeastLoaded removes the host with the fewest tasks from the heaps.
func popLeastLoaded(classes []*class) *host {
	var best *class
	for _, c := range classes {
		if len(c.hosts) > 0 && (best == nil || lessLoaded(c.hosts[0], best.hosts[0])) {
			best = c
		}
	}
	if best == nil {
		return nil
	}
	h := heap[*host]{items: best.hosts, less: lessLoaded}
	top := h.pop()
	best.hosts = h.items
	return top
}

// put returns a host to the heap of its class.
func (c *class) put(x *host) {
	h := heap[*host]{items: c.hosts, less: lessLoaded}
	h.push(x)
	c.hosts = h.items
}

// reasons contains Docker's texts for an obstacle on one node and on several.
var reasons = [obstacles][2]string{
	unavailable: {"1 node not available for new tasks", "%d nodes not available for new tasks"},
	resources:   {"insufficient resources on 1 node", "insufficient resources on %d nodes"},
	plugin:      {"missing plugin on 1 node", "missing plugin on %d nodes"},
	constraint:  {"scheduling constraints not satisfied on 1 node", "scheduling constraints not satisfied on %d nodes"},
	platform:    {"unsupported platform on 1 node", "unsupported platform on %d nodes"},
	forbidden:   {"1 node does not allow it (" + labels.Allow + ")", "%d nodes do not allow it (" + labels.Allow + ")"},
	tooOld:      {"1 node must be upgraded", "%d nodes must be upgraded"},
	portTaken:   {"host-mode port already in use on 1 node", "host-mode port already in use on %d nodes"},
	replicas:    {"max replicas per node limit exceed", "max replicas per node limit exceed"},
	volumes:     {"cannot fulfill requested CSI volume mounts on 1 node", "cannot fulfill requested CSI volume mounts on %d nodes"},
}

// explanation formats the reasons, the most frequent first. otherPlatform are the nodes whose
// platform differs from that of the image.
func explanation(counts [obstacles]int, n *requirements, otherPlatform ...*host) string {
	var found []obstacle
	for o := none + 1; o < obstacles; o++ {
		if counts[o] > 0 {
			found = append(found, o)
		}
	}
	slices.SortStableFunc(found, func(a, b obstacle) int { return counts[b] - counts[a] })
	words := make([]string, len(found))
	for i, o := range found {
		words[i] = reasons[o][0]
		if counts[o] > 1 && strings.Contains(reasons[o][1], "%d") {
			words[i] = fmt.Sprintf(reasons[o][1], counts[o])
		}
		if o == platform {
			words[i] += ": the image is for " + platformNames(n.platforms) + ", not for " + platformNames(platformsOf(otherPlatform))
		}
	}
	return strings.Join(words, "; ")
}

// obstaclesOf returns why none of the hosts can run the task, and those that lack resources.
func (p *planner) obstaclesOf(of version, n *requirements, hosts []*host) (reason string, full []*host) {
	var counts [obstacles]int
	var otherPlatform []*host
	for _, h := range hosts {
		o := n.obstacleOn(h, p.running(of.service, h))
		switch counts[o]++; o {
		case platform:
			otherPlatform = append(otherPlatform, h)
		case resources:
			full = append(full, h)
		}
	}
	return explanation(counts, n, otherPlatform...), full
}
