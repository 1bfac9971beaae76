// Package replicas decides which tasks exist: one for each replica of a replicated service, one on
// each matching node for a global one, as many as a job still needs, and replacements for tasks
// that ended or lost their node. The leader runs it. It creates tasks with the current spec and
// starts them. Package rollout replaces running tasks with an old spec, and package schedule
// selects their nodes.
//
// The three cannot undo each other's work. A replacement is one log entry that stops the old task
// and creates the new one, and it names the version of the old task that was read. Only one of two
// such entries can succeed. Only this package creates a task in an empty place and starts waiting
// tasks (desired state READY).
package replicas

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// maxPerPass limits the tasks that are created or removed for one service in one pass, so that a
// service with a million replicas does not delay the others.
const maxPerPass = 20_000

// rejectedErr is Docker's text for a task that does not fit its node any more.
const rejectedErr = "assigned node no longer meets constraints"

// Plan returns the writes that create and stop tasks, and the time of the next check. memo skips
// services without changes and may be nil.
func Plan(now time.Time, v store.View, memo *reconcile.Memo) (todo reconcile.Todo, wakeAt time.Time) {
	memo.Begin(v)
	p := &planner{now: now, v: v, constraints: map[*swarm.ServiceSpec]matcher{}}
	p.misfits = p.overcommitted(memo)
	wakeAt = memo.Services(now, v, &p.todo, p.service)
	return p.todo, wakeAt
}

// planner plans one pass.
type planner struct {
	now    time.Time
	v      store.View
	todo   reconcile.Todo
	wakeAt time.Time
	// misfits has the tasks whose node has fewer resources than they reserve.
	misfits     map[string]bool
	constraints map[*swarm.ServiceSpec]matcher
}

// service plans one service and returns the time of the next check.
func (p *planner) service(svc *cluster.Service, tasks []*cluster.Task) time.Time {
	p.wakeAt = time.Time{}
	s := &servicePlan{
		planner: p, svc: svc, places: slot.Places(tasks),
		changedIDs: map[string]bool{}, outdated: slot.NewOutdated(svc, p.v),
	}
	switch mode := svc.Spec.Mode; {
	case slot.Idle(svc):
	case svc.OneOff():
		s.oneOff(tasks)
	case s.timeOut(tasks), s.endRuns(): // these writes start another pass
	case slices.ContainsFunc(tasks, s.endedRun):
	case mode.ReplicatedJob != nil:
		s.replicatedJob(mode.ReplicatedJob)
	case mode.Global != nil || mode.GlobalJob != nil:
		s.global()
	case mode.Replicated != nil && s.svc.Hold != "":
		s.replicated(0)
	case mode.Replicated != nil && mode.Replicated.Replicas != nil:
		s.replicated(int(*mode.Replicated.Replicas))
	default:
		s.replicated(1)
	}
	return p.wakeAt
}

// servicePlan plans one service.
type servicePlan struct {
	*planner
	svc    *cluster.Service
	places []slot.Place
	// changedIDs has the tasks that this pass has already written. A second write would be stale.
	changedIDs map[string]bool
	outdated   slot.Outdated
}

// allocated reports whether the service has the addresses and ports that tasks with the current
// spec need.
func (s *servicePlan) allocated() bool { return s.svc.Allocated == s.svc.SpecVersion }

// allocationFailed reports whether the service cannot get its addresses and ports. If there is no task left, one is
// created anyway to show the reason.
func (s *servicePlan) allocationFailed() bool { return !s.allocated() && s.svc.AllocErr != "" }

func (s *servicePlan) spec(t *cluster.Task) *swarm.ServiceSpec {
	if sv := s.v.SpecOf(t.ServiceID, t.SpecVersion); sv != nil {
		return sv.Spec
	}
	return s.svc.Spec
}

func (s *servicePlan) policy(t *cluster.Task) slot.Restart { return slot.RestartOf(s.spec(t)) }

func (s *servicePlan) replicated(want int) {
	var usedPlaces []slot.Place
	for _, pl := range s.places {
		if pl.Key.Slot == 0 {
			s.remove(pl) // from another mode
			continue
		}
		if len(pl.Wanted()) > 0 || pl.Finished(s.policy) != nil {
			usedPlaces = append(usedPlaces, pl)
		}
	}
	if len(usedPlaces) > want {
		order := s.removalOrder(usedPlaces)
		surplus := order[:len(usedPlaces)-want]
		usedPlaces = order[len(surplus):]
		for _, pl := range surplus[:min(len(surplus), maxPerPass)] { // these writes start another pass
			s.remove(pl)
		}
		slices.SortFunc(usedPlaces, func(a, b slot.Place) int { return cmp.Compare(a.Key.Slot, b.Key.Slot) })
	}
	usedSlots := make(map[int]bool, len(usedPlaces))
	for _, pl := range usedPlaces {
		usedSlots[pl.Key.Slot] = true
		s.keep(pl)
	}
	for free, count := s.firstSlot(want), 0; len(usedPlaces)+count < want && count < maxPerPass; free++ {
		if !usedSlots[free] {
			count++
			s.fill(cluster.SlotKey{Slot: free})
		}
	}
}

// firstSlot returns the slot from which empty ones are filled. A single replica takes the slot of a task that still
// stops, so that it waits for that task.
func (s *servicePlan) firstSlot(want int) int {
	for _, pl := range s.places {
		if want == 1 && pl.Key.Slot > 0 && slices.ContainsFunc(pl.Tasks, s.stillStops) {
			return pl.Key.Slot
		}
	}
	return 1
}

// removalOrder orders places by which is removed first: those without a running task, then those on
// nodes with the most tasks of the service. If replicas keep data of their own, the highest slots go first.
func (s *servicePlan) removalOrder(usedPlaces []slot.Place) []slot.Place {
	if slot.KeepsDataBySlot(s.v, s.svc) {
		slices.Reverse(usedPlaces)
		return usedPlaces
	}
	type candidate struct {
		pl      slot.Place
		running bool
		nth     int // index of the place among those of the service on its node
	}
	onNode := map[string]int{}
	cs := make([]candidate, 0, len(usedPlaces))
	for _, pl := range usedPlaces {
		c := candidate{pl: pl}
		for _, t := range pl.Wanted() {
			n := s.v.Node(t.NodeID)
			if t.Status.State == cluster.StateRunning && !n.Down() && !n.Draining() {
				c.running = true
				onNode[t.NodeID]++
				c.nth = onNode[t.NodeID]
				break
			}
		}
		cs = append(cs, c)
	}
	slices.SortStableFunc(cs, func(a, b candidate) int {
		if a.running != b.running {
			if b.running {
				return -1
			}
			return 1
		}
		return cmp.Or(-cmp.Compare(a.nth, b.nth), -cmp.Compare(a.pl.Key.Slot, b.pl.Key.Slot))
	})
	out := make([]slot.Place, len(cs))
	for i := range cs {
		out[i] = cs[i].pl
	}
	return out
}

// remove stops and deletes all tasks of a place, including its history.
func (s *servicePlan) remove(pl slot.Place) {
	for _, t := range pl.Tasks {
		if t.Desired != cluster.StateRemove {
			s.want(t, cluster.StateRemove)
		}
	}
}

// fill creates a task in an empty place. The task starts when the old one has stopped.
func (s *servicePlan) fill(key cluster.SlotKey) {
	if !s.allocated() && !s.allocationFailed() {
		return
	}
	desired := cluster.StateRunning
	i, found := slices.BinarySearchFunc(s.places, key, func(pl slot.Place, key cluster.SlotKey) int {
		return cmp.Or(cmp.Compare(pl.Key.Slot, key.Slot), cmp.Compare(pl.Key.NodeID, key.NodeID))
	})
	blocks := func(old *cluster.Task) bool { return s.stillStops(old) && !slot.StartsBeside(s.v, s.svc, old) }
	if found && slices.ContainsFunc(s.places[i].Tasks, blocks) {
		desired = cluster.StateReady
	}
	s.todo.Add(store.CreateTask(slot.NewTask(s.v, s.svc, key, desired, time.Time{})))
}

func (s *servicePlan) global() {
	at := map[string]slot.Place{}
	for _, pl := range s.places {
		if pl.Key.NodeID == "" {
			s.remove(pl)
			continue
		}
		at[pl.Key.NodeID] = pl
		if s.v.Node(pl.Key.NodeID) == nil {
			s.remove(pl)
		}
	}
	constraints := s.matcherOf(s.svc.Spec)
	gateway := cluster.IsGateway(s.svc.Spec) // like published ports, the gateway also answers on drained and paused nodes
	for _, n := range s.v.Nodes() {
		key := cluster.SlotKey{NodeID: n.ID}
		pl, found := at[n.ID]
		switch {
		case s.done(pl):
		case n.Down() || n.Draining() && !gateway:
			s.stop(pl)
		case n.Status.State != swarm.NodeStateReady || n.Paused() && !gateway:
			s.start(pl) // only start what already waits there
		case !constraints.match(n):
			s.remove(pl)
		case found && (len(pl.Wanted()) > 0 || s.ofRun(pl).Finished(s.policy) != nil):
			s.keep(pl)
		case s.missed(n):
		default:
			s.fill(key)
		}
	}
}

// stop stops the tasks of a place without replacement.
func (s *servicePlan) stop(pl slot.Place) {
	for _, t := range pl.Wanted() {
		s.want(t, cluster.StateShutdown)
	}
}

// matcher is a list of constraints. Invalid constraints match no node.
type matcher struct {
	cs  []cluster.Constraint
	bad bool
}

func (m matcher) match(n *cluster.Node) bool { return !m.bad && cluster.MatchAll(m.cs, n) }

// matcherOf returns the constraints of a spec. It parses them once in a pass.
func (p *planner) matcherOf(spec *swarm.ServiceSpec) matcher {
	m, known := p.constraints[spec]
	if !known {
		cs, err := cluster.ParseConstraints(cluster.ConstraintsOf(spec))
		m = matcher{cs, err != nil}
		p.constraints[spec] = m
	}
	return m
}

// want writes another desired state of a task.
func (s *servicePlan) want(t *cluster.Task, d cluster.State) {
	if !s.changedIDs[t.ID] {
		s.todo.Add(s.desire(t, d))
	}
}

// desire returns the write that changes the desired state of a task.
func (s *servicePlan) desire(t *cluster.Task, d cluster.State) store.Change {
	s.changedIDs[t.ID] = true
	c := *t
	c.Desired = d
	return store.UpdateTask(&c)
}

// overcommitted returns the tasks for which their node has not enough resources. Older tasks keep
// their reservations.
func (p *planner) overcommitted(memo *reconcile.Memo) map[string]bool {
	out := map[string]bool{}
	for _, n := range p.v.Nodes() {
		if n.Down() || n.Draining() || n.Description == nil || !memo.NodeChanged(n) {
			continue // the scheduler never overcommits, so only a node that has changed can have too little
		}
		left, generic := n.Description.Resources, stock{}
		generic.add(left.GenericResources, 1)
		for _, t := range p.reserving(n.ID) {
			r := cluster.ReservationsOf(p.v.SpecOf(t.ServiceID, t.SpecVersion).Spec)
			if r.NanoCPUs > left.NanoCPUs || r.MemoryBytes > left.MemoryBytes || !generic.has(t.Generic) {
				out[t.ID] = true
				memo.RecheckNode(n) // until the node has enough resources again
				continue
			}
			left.NanoCPUs -= r.NanoCPUs
			left.MemoryBytes -= r.MemoryBytes
			generic.add(t.Generic, -1)
		}
	}
	return out
}

// reserving returns the active tasks of a node that reserve resources, the oldest first.
func (p *planner) reserving(nodeID string) []*cluster.Task {
	var out []*cluster.Task
	for _, t := range p.v.TasksOn(nodeID) {
		if t.Desired > cluster.StateRunning || t.Desired == slot.Standby || !t.MayBeAlive() {
			continue
		}
		sv := p.v.SpecOf(t.ServiceID, t.SpecVersion)
		if sv == nil {
			continue
		}
		if r := cluster.ReservationsOf(sv.Spec); r.NanoCPUs > 0 || r.MemoryBytes > 0 || len(t.Generic) > 0 {
			out = append(out, t)
		}
	}
	slices.SortStableFunc(out, func(a, b *cluster.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return out
}

// stock counts generic resources: by name, or as a number.
type stock map[swarm.NamedGenericResource]int64

// stockEntry returns the key of a resource in a stock, and its amount.
func stockEntry(r swarm.GenericResource) (swarm.NamedGenericResource, int64) {
	if p := r.NamedResourceSpec; p != nil {
		return *p, 1
	}
	if p := r.DiscreteResourceSpec; p != nil {
		return swarm.NamedGenericResource{Kind: p.Kind}, p.Value
	}
	return swarm.NamedGenericResource{}, 0
}

// add adds resources if sign is 1, and subtracts them if it is -1.
func (s stock) add(rs []swarm.GenericResource, sign int64) {
	for _, r := range rs {
		what, n := stockEntry(r)
		s[what] += sign * n
	}
}

func (s stock) has(rs []swarm.GenericResource) bool {
	return !slices.ContainsFunc(rs, func(r swarm.GenericResource) bool {
		what, n := stockEntry(r)
		return n > s[what]
	})
}
