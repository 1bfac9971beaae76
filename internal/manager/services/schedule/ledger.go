package schedule

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// ledger counts what runs on each node. Every pass updates it with the objects that have changed
// in the store. Decisions of a pass are tentative until the store has them.
type ledger struct {
	hosts     map[string]*host
	order     []*host // by id
	rebooting *host   // the one whose reboot has begun, or nil
	classes   map[string]*class
	spread    map[string]*spread // by service
	tasks     map[string]*taskUsage
	waiting   map[string]*cluster.Task // tasks without a node
	changes   reconcile.Changes
	needs     map[version]*requirements
	// failing contains the times at which tasks of a version failed on a node, oldest first.
	failing            map[version]map[string][]time.Time
	round              uint64      // counts the calls of followNodes
	tentative          []taskUsage // tasks that the last pass has placed; the next one subtracts them
	grants             []grant     // of tentative tasks
	volumes            *volumeUsage
	lastBalance        time.Time
	fenceEnd           time.Time            // when the first task that the last pass has held back may start; zero if there is none
	rebalancedServices reconcile.ServiceSet // services with the label skep.rebalance
	sites              reconcile.ServiceSet // services for which spreadsByDefault holds
	spreading          map[string]bool      // ids of those that were piled onto one node, until they are spread
	groupedServices    reconcile.ServiceSet // services with the label skep.one-node
	copyingServices    reconcile.ServiceSet // services with copies of shipped files
	// groupNodes has the nodes that the current pass has found for those services, by slot.GroupName.
	groupNodes map[string]groupNode
}

// version identifies a version of a service's spec.
type version struct {
	service string
	version uint64
}

// host is a node with the resources that its tasks have left free.
type host struct {
	node     *cluster.Node
	index    int // index in the order of ids, the last criterion of placement
	class    *class
	total    int              // active tasks
	cpu, mem int64            // free, in nano CPUs and bytes
	generic  map[string]int64 // free, by kind
	pieces   map[piece]int    // number of tasks that have each named resource
	ports    map[hostPort]int
	volumes  *volumeUsage // shared by all hosts
	promises [][]string   // volumes of tasks that this pass has placed here
	round    uint64       // the last ledger.round in which the node existed
	returns  int          // how often it was lost and came back recently
	cameBack time.Time    // when it last came back
}

// class is a set of nodes with the same attributes. Constraints and filters that depend neither on
// the node's id nor on its tasks have the same result for all of them.
type class struct {
	like  *cluster.Node // one of the nodes, which stands for all
	hosts []*host       // a heap by total tasks, unless stale
	stale bool          // the heap must be rebuilt
}

// taskUsage is what a task uses on its host.
type taskUsage struct {
	task   *cluster.Task
	host   *host
	need   *requirements
	of     version
	active bool // counts as a task of its service and host
	holds  bool // uses resources and ports
	left   bool // has ended, but the node still has its volumes mounted
	failed bool // counted as a failure
	// volumes are the cluster volumes of the task.
	volumes []string
}

// spread counts the active tasks of a service on each host. The first host needs no map, because
// most services have few tasks.
type spread struct {
	first *host
	n     int
	more  map[*host]int
}

func (s *spread) of(h *host) int {
	if s.first == h {
		return s.n
	}
	return s.more[h]
}

// add adds n to the tasks on h, and reports whether the service has none left.
func (s *spread) add(h *host, n int) (empty bool) {
	switch {
	case s.first == h || s.first == nil && s.more[h] == 0:
		s.first, s.n = h, s.n+n
		if s.n == 0 {
			s.first = nil
		}
	default:
		if s.more == nil {
			s.more = map[*host]int{}
		}
		if s.more[h] += n; s.more[h] == 0 {
			delete(s.more, h)
		}
	}
	return s.first == nil && len(s.more) == 0
}

// running returns the number of active tasks of a service on a host.
func (l *ledger) running(service string, h *host) int {
	if s := l.spread[service]; s != nil {
		return s.of(h)
	}
	return 0
}

func newLedger() *ledger {
	return &ledger{
		hosts: map[string]*host{}, classes: map[string]*class{}, spread: map[string]*spread{},
		volumes: &volumeUsage{uses: map[string]*volumeUsers{}}, tasks: map[string]*taskUsage{}, waiting: map[string]*cluster.Task{}, needs: map[version]*requirements{}, failing: map[version]map[string][]time.Time{},
		rebalancedServices: reconcile.ServiceSet{Has: func(s *cluster.Service) bool { return s.Options().Rebalance > 0 }},
		sites:              reconcile.ServiceSet{Has: spreadsByDefault},
		groupedServices:    reconcile.ServiceSet{Has: slot.InGroup},
		copyingServices:    reconcile.ServiceSet{Has: slot.HasCopies},
		groupNodes:         map[string]groupNode{},
	}
}

// follow updates the ledger with the changes in the store.
func (l *ledger) follow(now time.Time, v store.View) {
	l.dropTentative()
	for _, g := range l.grants {
		g.host.countPieces(g.resources, -1)
	}
	l.grants = l.grants[:0]
	clear(l.groupNodes)
	l.volumes.all = store.Volumes.List(v)
	nodesChanged := l.followNodes(v)
	updates, removals := l.changes.Since(v)
	for _, t := range removals {
		delete(l.waiting, t.ID)
		if k := l.tasks[t.ID]; k != nil {
			l.updateUsage(k, nil, nil, v)
			delete(l.tasks, t.ID)
		}
	}
	for _, t := range updates {
		l.followTask(t, v)
	}
	if nodesChanged {
		for _, k := range l.tasks {
			if h := l.hosts[k.task.NodeID]; k.host != h {
				l.updateUsage(k, k.task, h, v)
			}
		}
	}
	for of, n := range l.needs {
		if n.refs == 0 {
			delete(l.needs, of) // no task with a node has this version; need computes it again
		}
	}
	l.forgetFailures(now)
}

func (l *ledger) dropTentative() {
	for i := range l.tentative {
		l.drop(&l.tentative[i])
	}
	l.tentative = l.tentative[:0]
}

func (l *ledger) followTask(t *cluster.Task, v store.View) {
	if t.Status.State < cluster.StateAssigned {
		l.waiting[t.ID] = t
	} else {
		delete(l.waiting, t.ID)
	}
	if t.NodeID == "" || t.ServiceID == "" {
		return
	}
	k := l.tasks[t.ID]
	if k == nil {
		k = &taskUsage{}
		l.tasks[t.ID] = k
	}
	l.updateUsage(k, t, l.hosts[t.NodeID], v)
}

// followNodes updates the hosts, and reports whether nodes were added or removed.
func (l *ledger) followNodes(v store.View) (changed bool) {
	l.round++
	l.rebooting = nil
	added := false
	for _, n := range v.Nodes() {
		h := l.hosts[n.ID]
		if h == nil {
			h = &host{ports: map[hostPort]int{}, volumes: l.volumes}
			l.hosts[n.ID] = h
			l.order, added = append(l.order, h), true
		}
		h.round, h.promises = l.round, nil
		if n.Reboot.Begun() {
			l.rebooting = h
		}
		if h.node != n {
			l.describe(h, n)
		}
	}
	isRemoved := func(h *host) bool { return h.round != l.round }
	changed = added || slices.ContainsFunc(l.order, isRemoved)
	if changed {
		for _, h := range l.order {
			if isRemoved(h) {
				h.class.leave(h)
				delete(l.hosts, h.node.ID)
			}
		}
		l.order = slices.DeleteFunc(l.order, isRemoved)
		slices.SortFunc(l.order, func(a, b *host) int { return strings.Compare(a.node.ID, b.node.ID) })
		for i, h := range l.order {
			h.index = i
			h.class.stale = true
		}
	}
	for sig, c := range l.classes {
		if len(c.hosts) == 0 {
			delete(l.classes, sig)
		}
	}
	return changed
}

// describe updates the class and the resources of a host.
func (l *ledger) describe(h *host, n *cluster.Node) {
	if h.node != nil {
		h.resize(h.node, -1)
	}
	if h.node != nil && h.node.Down() && !n.Down() {
		h.recordReturn(n)
	}
	h.resize(n, 1)
	h.node = n
	sig := signature(n)
	c := l.classes[sig]
	if c == nil {
		c = &class{like: n}
		l.classes[sig] = c
	}
	if h.class != c {
		if h.class != nil {
			h.class.leave(h)
		}
		h.class = c
		c.hosts, c.stale = append(c.hosts, h), true
	}
}

// resize adds the resources of a node to what is free on the host (sign 1), or removes them (sign -1).
func (h *host) resize(n *cluster.Node, sign int64) {
	if n.Description == nil {
		return
	}
	r := n.Description.Resources
	h.cpu += sign * r.NanoCPUs
	h.mem += sign * r.MemoryBytes
	for kind, count := range countGeneric(r.GenericResources) {
		h.take(kind, -sign*count)
	}
}

// take subtracts n from a generic resource.
func (h *host) take(kind string, n int64) {
	if h.generic == nil {
		h.generic = map[string]int64{}
	}
	h.generic[kind] -= n
}

func (h *host) hasRoom(n *requirements) bool {
	if n.cpu > 0 && n.cpu > h.cpu || n.mem > 0 && n.mem > h.mem {
		return false
	}
	for kind, count := range n.generic {
		if count > h.generic[kind] {
			return false
		}
	}
	return true
}

func (h *host) portsTaken(ports []hostPort) bool {
	return slices.ContainsFunc(ports, func(p hostPort) bool { return h.ports[p] > 0 })
}

func (c *class) leave(h *host) {
	c.hosts = slices.DeleteFunc(c.hosts, func(o *host) bool { return o == h })
	c.stale = true
	if c.like == h.node && len(c.hosts) > 0 {
		c.like = c.hosts[0].node
	}
}

// signature returns a string that is equal for nodes of the same class.
func signature(n *cluster.Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%t %t %s %t", n.Ready(), n.Status.State == swarm.NodeStateReady, n.Role, n.TooOld())
	if n.Spec != nil {
		writeLabels(&b, n.Spec.Labels)
	}
	if d := n.Description; d != nil {
		fmt.Fprintf(&b, " %q %q", d.Platform.OS, d.Platform.Architecture)
		writeLabels(&b, d.Engine.Labels)
		for _, p := range d.Engine.Plugins {
			fmt.Fprintf(&b, " %q/%q", p.Type, p.Name)
		}
	}
	return b.String()
}

func writeLabels(b *strings.Builder, labels map[string]string) {
	b.WriteString(" {")
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		fmt.Fprintf(b, "%q=%q,", k, labels[k])
	}
	b.WriteString("}")
}

// updateUsage replaces what k uses by what the task t uses on the host h. t is nil for a deleted task, and h is nil if
// its node is not known.
func (l *ledger) updateUsage(k *taskUsage, t *cluster.Task, h *host, v store.View) {
	l.drop(k)
	if k.need != nil {
		if k.need.refs--; k.need.refs == 0 {
			delete(l.needs, k.of)
		}
	}
	if t == nil {
		return
	}
	k.task, k.host, k.of, k.volumes = t, h, version{t.ServiceID, t.SpecVersion}, t.Volumes
	k.need = l.need(k.of, v)
	k.need.refs++
	st := t.Status.Outcome()
	k.holds = h != nil && st >= cluster.StateAssigned && st <= cluster.StateRunning
	k.left = h != nil && t.Status.Ended != 0
	k.active = k.holds && t.Desired <= cluster.StateRunning
	if !k.failed && (st == cluster.StateFailed || st == cluster.StateRejected) {
		k.failed = true
		if l.failing[k.of] == nil {
			l.failing[k.of] = map[string][]time.Time{}
		}
		l.failing[k.of][t.NodeID] = append(l.failing[k.of][t.NodeID], t.Status.At)
	}
	l.add(k)
}

// need returns the requirements of a version, from a cache.
func (l *ledger) need(of version, v store.View) *requirements {
	n := l.needs[of]
	if n == nil {
		var spec *swarm.ServiceSpec
		if sv := v.SpecOf(of.service, of.version); sv != nil {
			spec = sv.Spec
		}
		n = needOf(spec)
		l.needs[of] = n
	}
	return n
}

// add counts what k uses.
func (l *ledger) add(k *taskUsage) {
	if k.active {
		k.host.total++
		k.host.class.stale = true
		s := l.spread[k.of.service]
		if s == nil {
			s = &spread{}
			l.spread[k.of.service] = s
		}
		s.add(k.host, 1)
	}
	if k.holds {
		k.host.hold(k.need, 1)
		l.volumes.take(k, 1)
		if k.task != nil {
			k.host.countPieces(k.task.Generic, 1)
		}
	}
	if k.left {
		l.volumes.leave(k, 1)
	}
}

// drop subtracts what k uses.
func (l *ledger) drop(k *taskUsage) {
	if k.active {
		k.host.total--
		k.host.class.stale = true
		if s := l.spread[k.of.service]; s.add(k.host, -1) {
			delete(l.spread, k.of.service)
		}
	}
	if k.holds {
		k.host.hold(k.need, -1)
		l.volumes.take(k, -1)
		if k.task != nil {
			k.host.countPieces(k.task.Generic, -1)
		}
	}
	if k.left {
		l.volumes.leave(k, -1)
	}
	k.active, k.holds, k.left = false, false, false
}

// hold reserves the resources and ports of a task (sign 1), or releases them (sign -1).
func (h *host) hold(n *requirements, sign int) {
	h.cpu -= int64(sign) * n.cpu
	h.mem -= int64(sign) * n.mem
	for kind, count := range n.generic {
		h.take(kind, int64(sign)*count)
	}
	for _, p := range n.ports {
		if h.ports[p] += sign; h.ports[p] == 0 {
			delete(h.ports, p)
		}
	}
}

// Nodes on which tasks of a version failed this often within this time are avoided.
const (
	maxFailures   = 5
	failureWindow = 5 * time.Minute
)

func (l *ledger) forgetFailures(now time.Time) {
	for of, nodes := range l.failing {
		for id, times := range nodes {
			times = slices.DeleteFunc(times, func(t time.Time) bool { return now.Sub(t) > failureWindow })
			nodes[id] = times
			if len(times) == 0 {
				delete(nodes, id)
			}
		}
		if len(nodes) == 0 {
			delete(l.failing, of)
		}
	}
}

// failures returns the number of recent failures of a version on a host, or 0 if it is below the
// limit.
func (l *ledger) failures(of version, h *host) int {
	if n := len(l.failing[of][h.node.ID]); n >= maxFailures {
		return n
	}
	return 0
}
