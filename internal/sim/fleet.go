package sim

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Fleet simulates the nodes: their agents, containers and connections to the managers.
type Fleet struct {
	s        *Swarm
	random   *randomSource
	orders   chan func() // run by the one goroutine that owns the fields below
	machines map[string]*machine
	names    map[string]string // ids by host name
}

// machine is the real state of a node, which managers may not know yet.
type machine struct {
	id           string
	disconnected bool          // partitioned from the managers
	poweredOff   bool          // nothing runs on it
	reregister   bool          // it registers again and reports everything
	ahead        time.Duration // offset of its clock
	containers   map[string]*container
}

// container is the real state of a task's container.
type container struct {
	task    string
	part    Part
	desired cluster.State // from the last assignment
	holds   []held        // addresses
	ports   []swarm.PortConfig
	state   cluster.State
	serving bool
	stop    bool      // a stop was requested
	due     time.Time // when advance changes its state next
	ended   time.Time
	begun   time.Time
	err     string
	exit    int
}

// Part is the behaviour of a container. The arguments or the image of a spec select it, with a duration D for some:
// "ok", "crash D" (fails after D), "once D" (completes after D), "reject", "never" (stays in the
// state preparing), "slow D" (takes D to prepare), "mute" (runs without serving) and "stubborn"
// (does not stop).
type Part struct {
	kind string
	d    time.Duration
}

func partOf(image string) Part {
	kind, rest, _ := strings.Cut(image, " ")
	d, _ := time.ParseDuration(rest)
	return Part{kind, d}
}

func newFleet(s *Swarm) *Fleet {
	return &Fleet{s: s, random: newRandomSource(s.seed, "fleet"), orders: make(chan func()), machines: map[string]*machine{}, names: map[string]string{}}
}

// do runs a function in the fleet's goroutine and waits for it.
func (f *Fleet) do(do func()) {
	done := make(chan struct{})
	select {
	case f.orders <- func() { do(); close(done) }:
		<-done
	case <-f.s.ctx.Done():
	}
}

func (f *Fleet) run(ctx context.Context) {
	wake, stop := f.s.Store.Watch(store.KindTask)
	defer stop()
	for {
		next := f.pass(ctx, time.Now())
		select { // orders first: the select below picks at random among ready cases, so a seed would not replay
		case do := <-f.orders:
			do()
			continue
		default:
		}
		timer := time.NewTimer(max(time.Millisecond, time.Until(next)))
		select {
		case <-wake:
		case <-timer.C:
		case do := <-f.orders:
			do()
		case <-ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// pass updates all machines and reports their changes. It returns the time of the next event.
func (f *Fleet) pass(ctx context.Context, now time.Time) time.Time {
	next := now.Add(time.Hour)
	v := f.s.View()
	var observed []store.Observation
	var logged []store.Change
	for _, id := range slices.Sorted(maps.Keys(f.machines)) {
		m := f.machines[id]
		if m.reregister && !m.disconnected {
			logged = append(logged, f.fullReport(m, v)...)
			if f.s.propose(ctx, f.random, f.s.leader(), logged...) != nil {
				next = minTime(next, now.Add(100*time.Millisecond))
				logged = nil
				continue // no leader: report again later
			}
			logged, m.reregister = nil, false
			v = f.s.View()
		}
		if !m.disconnected {
			f.receiveAssignments(m, v, now)
		}
		for _, task := range slices.Sorted(maps.Keys(m.containers)) {
			c := m.containers[task]
			for c.due.Before(now.Add(1)) && !c.state.Terminal() && !m.poweredOff { // due at or before now
				f.advance(c, now)
			}
			if !c.due.IsZero() && c.due.Before(next) && !c.state.Terminal() && !m.poweredOff {
				next = c.due
			}
			if t := v.Task(task); t != nil && !m.disconnected && !m.poweredOff && behind(t.Status, c) {
				if st := f.status(m, c); st.State < cluster.StateRunning {
					observed = append(observed, store.Observation{TaskID: task, Status: st})
				} else {
					logged = append(logged, store.SetStatus(task, st))
				}
			}
		}
	}
	f.checkContainers(v)
	if len(observed) > 0 {
		f.s.Store.ObserveAll(observed)
	}
	for len(logged) > 0 {
		n := min(len(logged), 500)
		if err := f.s.propose(ctx, f.random, f.s.leader(), logged[:n]...); err != nil {
			return minTime(next, now.Add(100*time.Millisecond)) // no leader: report again later
		}
		logged = logged[n:]
	}
	return next
}

func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// behind reports whether the managers do not know the container's present state yet.
func behind(st cluster.Status, c *container) bool {
	return st.State < c.state || st.State == c.state && st.State == cluster.StateRunning && st.Serving != c.serving
}

// receiveAssignments applies the managers' assignments to a machine.
func (f *Fleet) receiveAssignments(m *machine, v store.View, now time.Time) {
	assigned := map[string]bool{}
	for _, t := range v.TasksOn(m.id) {
		if t.Status.State < cluster.StateAssigned || t.Attach != nil {
			continue
		}
		assigned[t.ID] = true
		c := m.containers[t.ID]
		switch {
		case c == nil && t.Status.State.Terminal(): // the task has ended, and needs no container
		case c == nil:
			c = f.container(v, t, now)
			if t.Desired > cluster.StateRunning || t.Status.State == cluster.StateRunning {
				// The container never existed or was lost in a power cut. A task that should stop is reported as shut
				// down, and one that the managers take for running as killed.
				c.state, c.ended = cluster.StateShutdown, now
				if t.Desired <= cluster.StateRunning {
					c.state, c.err, c.exit = cluster.StateFailed, "task: non-zero exit (137)", 137
				}
			}
			m.containers[t.ID] = c
		}
		if c != nil && c.desired != t.Desired {
			c.desired = t.Desired
			if c.state == cluster.StateReady {
				c.due = now
			}
		}
		if c != nil && !c.stop && (t.Desired > cluster.StateRunning || t.Status.State.Terminal()) && !c.state.Terminal() {
			c.stop, c.serving = true, false
			c.due = now.Add(50*time.Millisecond + f.random.Random(time.Second))
			if c.part.kind == "stubborn" {
				c.due = now.Add(1000 * time.Hour)
			}
		}
	}
	for task := range m.containers {
		if !assigned[task] {
			delete(m.containers, task)
		}
	}
}

// container creates the container of a task.
func (f *Fleet) container(v store.View, t *cluster.Task, now time.Time) *container {
	spec := v.SpecOf(t.ServiceID, t.SpecVersion).Spec
	c := &container{
		task: t.ID, part: partOf(cmp.Or(strings.Join(spec.TaskTemplate.ContainerSpec.Args, " "), spec.TaskTemplate.ContainerSpec.Image)),
		desired: t.Desired, state: cluster.StateAssigned, due: now,
	}
	for _, a := range t.Networks {
		c.holds = append(c.holds, held{a.NetworkID, a.Addr})
	}
	if spec.EndpointSpec != nil {
		for _, p := range spec.EndpointSpec.Ports {
			if cluster.HostPort(p) && p.PublishedPort != 0 {
				c.ports = append(c.ports, p)
			}
		}
	}
	return c
}

// advance changes a container to its next state. It uses the last assignment that the machine has
// received, which may be old.
func (f *Fleet) advance(c *container, now time.Time) {
	step := 5*time.Millisecond + f.random.Random(50*time.Millisecond)
	c.due = now.Add(step)
	if c.stop {
		c.state, c.ended = cluster.StateShutdown, now
		return
	}
	switch c.state {
	case cluster.StateAssigned:
		c.state = cluster.StateAccepted
	case cluster.StateAccepted:
		c.state = cluster.StatePreparing
		switch c.part.kind {
		case "never":
			c.due = now.Add(1000 * time.Hour)
		case "slow":
			c.due = now.Add(c.part.d)
		}
	case cluster.StatePreparing:
		c.state = cluster.StateReady
		if c.part.kind == "reject" {
			c.state, c.ended, c.err = cluster.StateRejected, now, "No such image: "+c.part.kind
		}
	case cluster.StateReady:
		if c.desired != cluster.StateRunning {
			c.due = now.Add(time.Hour) // receiveAssignments resets due when the desired state changes
			return
		}
		c.state = cluster.StateStarting
	case cluster.StateStarting:
		c.state, c.begun, c.serving = cluster.StateRunning, now, c.part.kind != "mute"
		c.due = now.Add(1000 * time.Hour)
		if c.part.kind == "crash" || c.part.kind == "once" {
			c.due = now.Add(c.part.d)
		}
	case cluster.StateRunning:
		c.ended, c.serving = now, false
		c.state, c.err, c.exit = cluster.StateFailed, "task: non-zero exit (1)", 1
		if c.part.kind == "once" {
			c.state, c.err, c.exit = cluster.StateComplete, "", 0
		}
	}
}

// Clock sets the offset of a machine's clock.
func (f *Fleet) Clock(id string, by time.Duration) {
	f.do(func() { f.machines[id].ahead = by })
}

func (f *Fleet) status(m *machine, c *container) cluster.Status {
	at := time.Now()
	switch {
	case c.state.Terminal():
		at = c.ended
	case c.state == cluster.StateRunning:
		at = c.begun
	}
	return cluster.Status{
		State: c.state, At: at.Add(m.ahead), Message: "started", Err: c.err, ExitCode: c.exit,
		Serving: c.serving, ContainerID: "c" + c.task,
	}
}

// Add adds a node that is ready at once, and returns its id.
func (f *Fleet) Add(name string, change ...func(*cluster.Node)) string {
	f.s.T.Helper()
	n := &cluster.Node{
		ID:   f.s.NewID(),
		Spec: &swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive},
		Description: &swarm.NodeDescription{
			Hostname: name, Platform: swarm.Platform{Architecture: "x86_64", OS: "linux"},
			Resources: swarm.Resources{NanoCPUs: 8e9, MemoryBytes: 16 << 30},
		},
		Role:   swarm.NodeRoleWorker,
		Status: cluster.NodeStatus{State: swarm.NodeStateReady, Since: time.Now()},
	}
	for _, c := range change {
		c(n)
	}
	f.do(func() {
		f.machines[n.ID] = &machine{id: n.ID, containers: map[string]*container{}}
		f.names[name] = n.ID
	})
	f.s.Must(store.Nodes.Create(n))
	return n.ID
}

// AddMany adds nodes node1 … nodeN.
func (f *Fleet) AddMany(n int) (ids []string) {
	for i := range n {
		ids = append(ids, f.Add(fmt.Sprintf("node%d", i+1)))
	}
	return ids
}

// Change updates a node, as a user or the node itself would.
func (f *Fleet) Change(id string, change func(*cluster.Node)) {
	f.s.T.Helper()
	err := f.s.write(f.s.ctx, func(v store.View) []store.Change {
		n := v.Node(id)
		if n == nil {
			return nil
		}
		c := *n
		spec, desc := clone(*n.Spec), clone(*n.Description)
		c.Spec, c.Description = &spec, &desc
		change(&c)
		return []store.Change{store.Nodes.Update(&c)}
	})
	if err != nil && f.s.ctx.Err() == nil {
		f.s.T.Error(err)
	}
}

// Availability sets a node's availability.
func (f *Fleet) Availability(id string, a swarm.NodeAvailability) {
	f.s.T.Helper()
	f.Change(id, func(n *cluster.Node) { n.Spec.Availability = a })
}

// Leave removes a node from the swarm.
func (f *Fleet) Leave(id string) {
	f.s.T.Helper()
	f.do(func() { delete(f.machines, id) })
	err := f.s.write(f.s.ctx, func(v store.View) []store.Change {
		return []store.Change{store.Nodes.Delete(v.Node(id))}
	})
	if err != nil {
		f.s.T.Fatal(err)
	}
}

// Fail lets a task's container fail, as after docker kill.
func (f *Fleet) Fail(t *cluster.Task) {
	f.do(func() {
		if m := f.machines[t.NodeID]; m != nil {
			if c := m.containers[t.ID]; c != nil && !c.state.Terminal() {
				c.state, c.serving, c.ended = cluster.StateFailed, false, time.Now()
				c.err, c.exit = "task: non-zero exit (137)", 137
			}
		}
	})
}

// Alive returns the number of containers of a service that really run.
func (f *Fleet) Alive(service string) (n int) {
	f.do(func() {
		v := f.s.View()
		for _, m := range f.machines {
			for id, c := range m.containers {
				if t := v.Task(id); !m.poweredOff && c.state == cluster.StateRunning && t != nil && t.ServiceID == service {
					n++
				}
			}
		}
	})
	return n
}
