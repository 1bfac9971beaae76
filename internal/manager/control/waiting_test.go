package control

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestAReplacementSaysWhichTaskItWaitsFor(t *testing.T) {
	s, index := store.New(), uint64(0)
	apply := func(changes ...store.Change) {
		t.Helper()
		index++
		if err := s.Apply(index, store.Entry{At: time.Now().Add(-time.Minute), Changes: changes}); err != nil {
			t.Fatal(err)
		}
	}
	apply(store.Nodes.Create(&cluster.Node{
		ID: "n", Spec: &swarm.NodeSpec{}, Description: &swarm.NodeDescription{Hostname: "w1"}, Status: cluster.NodeStatus{State: swarm.NodeStateReady},
	}), store.Services.Create(&cluster.Service{ID: "s", Spec: &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "db"}}}))
	task := func(id string, desired, state cluster.State) store.Change {
		return store.CreateTask(&cluster.Task{
			ID: id, ServiceID: "s", SpecVersion: s.View().Service("s").SpecVersion, Slot: 1, NodeID: "n",
			Desired: desired, Status: cluster.Status{State: state},
		})
	}
	shows := func(want string) {
		t.Helper()
		if got := showTask(s.View(), s.View().Task("next"), nil).Status.Err; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	apply(task("old", cluster.StateShutdown, cluster.StateRunning), task("next", cluster.StateReady, cluster.StateReady))
	shows("waits for task db.1.old on w1 to stop")
	apply(store.SetStatus("old", cluster.Status{State: cluster.StateShutdown}))
	shows("")
}

func TestAStartingTaskHasItsContainer(t *testing.T) {
	for pid, want := range map[int]swarm.TaskState{0: swarm.TaskStateReady, 7: swarm.TaskStateStarting} {
		task := &cluster.Task{Status: cluster.Status{State: cluster.StateStarting, ContainerID: "abc", PID: pid}}
		got := taskAPI(store.New().View(), task).Status
		if got.State != want || (got.ContainerStatus != nil) != (want == swarm.TaskStateStarting) {
			t.Errorf("process %d: %s with %+v, want %s", pid, got.State, got.ContainerStatus, want)
		}
	}
}
