package schedule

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

// Balancing moves tasks of services with the label labels.Rebalance to better nodes, by the
// order in which nodes are chosen: fewest tasks in the branch of the spread preferences, then
// fewest tasks of the service, then fewest tasks in total. A move must reduce the difference
// between the two nodes, not only reverse it. Each move therefore lowers a sum of squares, and no
// sequence of moves can repeat.

const (
	// settling is how long a node must be ready, and a task must exist, before the task moves. It
	// doubles for a node that is lost repeatedly.
	settling    = 30 * time.Second
	maxSettling = time.Hour
	// balanceEvery is the shortest interval between checks.
	balanceEvery = time.Second
	// maxCandidates limits how many nodes are compared with each other.
	maxCandidates = 64
)

// Balance returns the writes that move tasks, at most one for each service, and the time of the
// next check. It must be called after Plan with the same view, because Plan updates the ledger.
func (l *ledger) Balance(now time.Time, v store.View) (todo reconcile.Todo, wakeAt time.Time) {
	if next := l.lastBalance.Add(balanceEvery); now.Before(next) && !now.Before(l.lastBalance) {
		return nil, next
	}
	l.lastBalance = now
	b := newBalancer(l, now, v)
	if h := l.rebooting; h != nil && h.node.Reboot.Phase == cluster.RebootWithdrawing && !h.node.Reboot.Evacuated {
		todo = b.evacuate(h)
		return todo, b.again
	}
	for _, g := range slot.Groups(l.groupedServices.In(v)) {
		todo = append(todo, b.gather(g)...)
	}
	for _, svc := range l.copyingServices.In(v) {
		if movable(svc) && !slot.InGroup(svc) {
			if group := b.joinCopy(svc); group != nil {
				todo.Add(group...)
			}
		}
	}
	var all []*balance
	for _, svc := range l.rebalancedServices.In(v) {
		if movable(svc) && !slot.InGroup(svc) {
			all = append(all, b.standing(svc, svc.Options().Rebalance))
		}
	}
	all = append(all, b.piledSites()...)
	for _, s := range all {
		if group := b.move(s); group != nil {
			todo.Add(group...)
		}
	}
	return todo, b.again
}

// movable reports whether neither an update nor another change is replacing the tasks of a
// service.
func movable(svc *cluster.Service) bool {
	m := svc.Spec.Mode
	if svc.Allocated != svc.SpecVersion || m.Global != nil || cluster.Job(svc.Spec) {
		return false
	}
	return svc.Update == nil || svc.Update.State == swarm.UpdateStateCompleted || svc.Update.State == swarm.UpdateStateRollbackCompleted
}

type balancer struct {
	*ledger
	now   time.Time
	v     store.View
	again time.Time // when a task or node will have settled, and so the next check is due
	// load has the tasks that pending moves add to each host, or remove from it.
	load    map[*host]int
	counted map[string]bool // the services whose pending moves are in load
}

func newBalancer(l *ledger, now time.Time, v store.View) *balancer {
	return &balancer{ledger: l, now: now, v: v, load: map[*host]int{}, counted: map[string]bool{}}
}

// balance describes where the tasks of a service will be after pending moves.
type balance struct {
	svc    *cluster.Service
	need   *requirements
	free   int             // how many more tasks may start to move
	steady []*cluster.Task // running and serving, and alone in their places
	at     map[*host]int   // tasks on each host
	below  map[string]int  // tasks in each branch of the spread preferences
}

// standing returns where the tasks of a service will be, and adds its pending moves to b.load once. budget is how
// many of its tasks may be moving or missing at a time.
func (b *balancer) standing(svc *cluster.Service, budget int) *balance {
	s := &balance{svc: svc, need: b.need(version{svc.ID, svc.SpecVersion}, b.v), at: map[*host]int{}, below: map[string]int{}}
	outdated := slot.NewOutdated(svc, b.v)
	want := 1
	if r := svc.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
		want = int(*r.Replicas)
	}
	upToDate, counted := true, b.counted[svc.ID]
	b.counted[svc.ID] = true
	for _, pl := range slot.Places(b.v.TasksOf(svc.ID)) {
		wanted := pl.Wanted()
		if len(wanted) == 0 {
			continue
		}
		for _, t := range wanted {
			upToDate = upToDate && !outdated.Has(t)
			if k := b.tasks[t.ID]; k != nil && k.active && !counted {
				b.load[k.host]--
			}
		}
		last := wanted[len(wanted)-1]
		if h := b.hosts[last.NodeID]; h != nil {
			if !counted {
				b.load[h]++
			}
			s.add(h, 1)
		}
		if b.steady(pl, wanted) {
			s.steady = append(s.steady, last)
		}
	}
	if upToDate {
		s.free = budget - max(0, want-len(s.steady))
	}
	return s
}

// steady reports whether the only active task in a place is running and serving.
func (b *balancer) steady(pl slot.Place, wanted []*cluster.Task) bool {
	t := wanted[0]
	return len(wanted) == 1 && t.Desired == cluster.StateRunning && t.Status.State == cluster.StateRunning && t.Serves() &&
		b.v.Node(t.NodeID).Ready() && !b.v.Node(t.NodeID).TooOld() &&
		!slices.ContainsFunc(pl.Tasks, func(o *cluster.Task) bool { return o != t && o.MayBeAlive() && !b.v.Node(o.NodeID).Down() })
}

// branches returns the names of the branches that contain a host, from the root down.
func (s *balance) branches(h *host) []string {
	out := make([]string, len(s.need.spread))
	var path strings.Builder
	for i, key := range s.need.spread {
		path.WriteString(cluster.NodeFact(h.node, key) + "\x00")
		out[i] = path.String()
	}
	return out
}

func (s *balance) add(h *host, n int) {
	s.at[h] += n
	for _, name := range s.branches(h) {
		s.below[name] += n
	}
}

// move moves the task that gains most from another node, if there is one.
func (b *balancer) move(s *balance) []store.Change {
	startFirst := s.svc.Spec.UpdateConfig != nil && s.svc.Spec.UpdateConfig.Order == swarm.UpdateOrderStartFirst
	if s.free <= 0 || !startFirst && len(s.steady) < 2 { // never stop the last serving task
		return nil
	}
	movers := map[*host]*cluster.Task{}
	for _, t := range s.steady {
		// A task with its own or kept volumes stays with its data.
		if b.settled(t.CreatedAt, settling) && !slices.ContainsFunc(slot.Uses(b.v, t), func(u slot.Use) bool { return u.Own || u.Keep || u.Copy }) {
			movers[b.hosts[t.NodeID]] = t
		}
	}
	if len(movers) == 0 {
		return nil
	}
	var from, to *host
	var bestGain []int
	targets := b.candidates(s, b.targets(s), 1)
	for _, h := range b.candidates(s, slices.DeleteFunc(slices.Clone(b.order), func(h *host) bool { return movers[h] == nil }), -1) {
		for _, other := range targets {
			// Gains compare lexicographically. A move must beat the best so far, and be above zero.
			if g := b.gain(s, h, other); slices.Compare(g, bestGain) > 0 && slices.Compare(g, make([]int, len(g))) > 0 {
				from, to, bestGain = h, other, g
			}
		}
	}
	if from == nil {
		return nil
	}
	b.load[from]--
	b.assume(to, version{s.svc.ID, s.svc.SpecVersion}, s.need)
	return relocate(b.v, s.svc, movers[from], to.node.ID, startFirst)
}

// relocate replaces a task as a rolling update does. If node is empty, the next pass places the new task.
func relocate(v store.View, svc *cluster.Service, t *cluster.Task, node string, startFirst bool) []store.Change {
	old, desired := *t, cluster.StateRunning
	if !startFirst {
		old.Desired, desired = cluster.StateShutdown, cluster.StateReady // package replicas starts it when the old task has ended
	}
	replacement := slot.NewTask(v, svc, t.Key(), desired, time.Time{})
	replacement.NodeID = node
	// The old task is written even if nothing changes in it. If another loop replaces it at the
	// same time, one of the two writes fails.
	return []store.Change{store.UpdateTask(&old), store.CreateTask(replacement)}
}

// settled reports whether a state that began at start has lasted for minAge. If not, it schedules a check for then.
func (b *balancer) settled(start time.Time, minAge time.Duration) bool {
	at := reconcile.After(start, minAge, b.now)
	if at.After(b.now) {
		b.again = reconcile.Sooner(b.again, at)
		return false
	}
	return true
}

// targets returns the hosts that can run another task of a service and have been ready for long
// enough.
func (b *balancer) targets(s *balance) (out []*host) {
	of := version{s.svc.ID, s.svc.SpecVersion}
	for _, h := range b.order {
		if s.need.obstacleOn(h, b.running(s.svc.ID, h)) == none && len(b.failing[of][h.node.ID]) == 0 && !h.diskFull() &&
			b.settled(h.node.Status.Since, h.settling()) {
			out = append(out, h)
		}
	}
	return out
}

// candidates selects the hosts worth comparing: of each branch those with the fewest tasks (sign
// 1) or the most (-1), up to maxCandidates.
func (b *balancer) candidates(s *balance, hosts []*host, sign int) (out []*host) {
	slices.SortStableFunc(hosts, func(x, y *host) int {
		if s.at[x] != s.at[y] {
			return sign * (s.at[x] - s.at[y])
		}
		return sign * (x.total + b.load[x] - y.total - b.load[y])
	})
	seen := map[string]bool{}
	for _, h := range hosts {
		leaf := ""
		if names := s.branches(h); len(names) > 0 {
			leaf = names[len(names)-1]
		}
		if !seen[leaf] && len(out) < maxCandidates {
			seen[leaf] = true
			out = append(out, h)
		}
	}
	return out
}

// gain returns, for each criterion in the order of placement, how much smaller the value of host
// to is than that of host from. The task itself is not counted.
func (b *balancer) gain(s *balance, from, to *host) (out []int) {
	addGain := func(same bool, atFrom, atTo int) {
		if same {
			atFrom = atTo + 1
		}
		out = append(out, atFrom-1-atTo)
	}
	x, y := s.branches(from), s.branches(to)
	for i := range x {
		addGain(x[i] == y[i], s.below[x[i]], s.below[y[i]])
	}
	addGain(from == to, s.at[from], s.at[to])
	addGain(from == to, from.total+b.load[from], to.total+b.load[to])
	return out
}

// recordReturn records that a lost node is ready again.
func (h *host) recordReturn(n *cluster.Node) {
	if n.Status.Since.Sub(h.cameBack) > maxSettling {
		h.returns = 0
	}
	h.returns++
	h.cameBack = n.Status.Since
}

// settling returns how long the host must be ready before tasks move to it.
func (h *host) settling() time.Duration {
	return min(maxSettling, settling<<min(10, max(0, h.returns-1)))
}
