// Package volumetest builds the states that the tests of moves and backups begin with.
package volumetest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Mounts returns a container spec with named volumes.
func Mounts(names ...string) *swarm.ContainerSpec {
	spec := &swarm.ContainerSpec{Image: "db"}
	for i, name := range names {
		spec.Mounts = append(spec.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name, Target: fmt.Sprint("/data", i)})
	}
	return spec
}

// Volume returns a volume with a copy on each of the nodes, whose id is that of the node.
func Volume(name, home string, nodes ...string) *cluster.LocalVolume {
	o := &cluster.LocalVolume{Name: name, Home: home}
	for _, id := range nodes {
		o.Copies = append(o.Copies, cluster.VolumeCopy{NodeID: id, Hostname: id, ID: id, Labels: stackOf(name)})
	}
	return o
}

// stackOf returns the labels of an object: it is of a stack if its name is STACK_NAME.
func stackOf(name string) map[string]string {
	if stack, _, found := strings.Cut(name, "_"); found {
		return map[string]string{cluster.LabelStack: stack}
	}
	return map[string]string{}
}

// Swarm is a store in which the id of each node and service is its name. Entries have the time of the clock, so tests
// that depend on it run in a synctest bubble.
type Swarm struct {
	*store.Store
	t   testing.TB
	mu  sync.Mutex // orders the entries
	ids atomic.Int64
}

// New returns a swarm with nodes that are up.
func New(t testing.TB, nodes ...string) *Swarm {
	s := &Swarm{Store: store.New(), t: t}
	s.Write(store.PutCluster(&cluster.Cluster{ID: "swarm", Spec: &swarm.Spec{}, Format: store.Format, Converted: store.Format}))
	for _, id := range nodes {
		s.Write(store.Nodes.Create(&cluster.Node{
			ID: id, Spec: &swarm.NodeSpec{Availability: swarm.NodeAvailabilityActive}, Description: &swarm.NodeDescription{Hostname: id},
			Status: cluster.NodeStatus{State: swarm.NodeStateReady}, SupportedFormat: store.Format,
		}))
	}
	return s
}

// NewID returns ids in ascending order.
func (s *Swarm) NewID() string { return fmt.Sprintf("id%04d", s.ids.Add(1)) }

// Propose is a reconcile.Propose.
func (s *Swarm) Propose(_ context.Context, changes ...store.Change) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Apply(s.View().Index()+1, store.Entry{At: time.Now(), Changes: changes})
}

// Write writes an entry that must be accepted.
func (s *Swarm) Write(changes ...store.Change) {
	s.t.Helper()
	if err := s.Propose(s.t.Context(), changes...); err != nil {
		s.t.Fatal(err)
	}
}

// Settle applies a plan until it yields nothing, and returns the time of its next pass. The test fails if more than
// passes of them write.
func (s *Swarm) Settle(passes int, plan func() (reconcile.Todo, time.Time)) time.Time {
	s.t.Helper()
	for ; ; passes-- {
		todo, again := plan()
		if len(todo) == 0 {
			return again
		}
		if passes == 0 {
			s.t.Fatalf("planning again yields %+v", todo[0][0].Object)
		}
		for _, group := range todo {
			s.Write(group...)
		}
	}
}

// SetNode changes the state and the availability of a node.
func (s *Swarm) SetNode(id string, state swarm.NodeState, availability swarm.NodeAvailability) {
	n := *s.View().Node(id)
	n.Status.State, n.Spec = state, &swarm.NodeSpec{Availability: availability}
	s.Write(store.Nodes.Update(&n))
}

// AddService adds a replicated service with volumes. labels are KEY=VALUE.
func (s *Swarm) AddService(name string, replicas uint64, volumes []string, labels ...string) {
	spec := &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name, Labels: stackOf(name)},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: Mounts(volumes...)},
	}
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		spec.Labels[key] = value
	}
	s.Write(store.Services.Create(&cluster.Service{ID: name, Spec: spec}))
}

// Start ends the tasks of a slot, and adds one in a state. A running task serves.
func (s *Swarm) Start(service string, slot int, node string, state cluster.State) {
	s.t.Helper()
	var changes []store.Change
	for _, old := range s.View().TasksAt(service, cluster.SlotKey{Slot: slot}) {
		if t := *old; t.Desired <= cluster.StateRunning {
			t.Desired = cluster.StateShutdown
			changes = append(changes, store.UpdateTask(&t))
		}
		if !old.Status.State.Terminal() {
			changes = append(changes, store.SetStatus(old.ID, cluster.Status{State: cluster.StateShutdown, At: time.Now()}))
		}
	}
	t := &cluster.Task{ID: s.NewID(), ServiceID: service, SpecVersion: s.View().Service(service).SpecVersion,
		Slot: slot, NodeID: node, Desired: cluster.StateRunning}
	s.Write(append(changes, store.CreateTask(t),
		store.SetStatus(t.ID, cluster.Status{State: state, At: time.Now(), Serving: state == cluster.StateRunning}))...)
}

// AddDatabase adds a service whose only task runs on a node, with the volume NAMEdata there.
func (s *Swarm) AddDatabase(name, node string, labels ...string) {
	s.AddService(name, 1, []string{name + "data"}, labels...)
	s.Write(store.PutVolume(Volume(name+"data", node, node)))
	s.Start(name, 1, node, cluster.StateRunning)
}

// AddRevision adds the next revision of a stack, and the record of the stack if there is none. It enters its phase now.
func (s *Swarm) AddRevision(r cluster.Revision, phase cluster.Phase) {
	old := store.Stacks.Get(s.View(), r.Stack)
	record, write := cluster.Stack{Name: r.Stack}, store.Stacks.Create
	if old != nil {
		record, write = *old, store.Stacks.Update
	}

	record.Oldest, record.Revision = 1, record.Revision+1
	r.Number = record.Revision
	r.Enter(phase, time.Now())
	s.Write(write(&record), store.Revisions.Create(&r))
}
