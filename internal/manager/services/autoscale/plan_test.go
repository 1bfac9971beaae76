package autoscale

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// world is a service whose tasks share a load.
type world struct {
	t        *testing.T
	st       *store.Store
	index    uint64
	now      time.Time
	p        *planner
	use      traffic.Use
	load     float64 // CPU cores that all tasks use together; NaN: there are no values
	silent   int     // tasks without values
	starting int     // young tasks that use four cores
}

func newWorld(t *testing.T, replicas uint64, more ...string) *world {
	w := &world{t: t, st: store.New(), now: time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC), p: newPlanner()}
	spec := &swarm.ServiceSpec{Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}}}
	spec.Name, spec.Labels = "web", map[string]string{"skep.scale": "2..20", "skep.scale.cpu": "50%"}
	for i := 0; i < len(more); i += 2 {
		spec.Labels[more[i]] = more[i+1]
	}
	spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 1e9}}
	w.write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}), store.Services.Create(&cluster.Service{ID: "web", Spec: spec}))
	w.settle()
	return w
}

func (w *world) write(changes ...store.Change) {
	w.t.Helper()
	w.index++
	if err := w.st.Apply(w.index, store.Entry{At: w.now, Changes: changes}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) replicas() int { return int(*w.st.View().Service("web").Spec.Mode.Replicated.Replicas) }

// settle makes as many tasks run as there should be replicas.
func (w *world) settle() {
	w.t.Helper()
	tasks := w.st.View().TasksOf("web")
	for i := len(tasks); i < w.replicas(); i++ {
		id := fmt.Sprintf("t%d-%d", w.index, i)
		w.write(store.CreateTask(&cluster.Task{ID: id, ServiceID: "web", SpecVersion: w.st.View().Service("web").SpecVersion, Slot: i + 1, Desired: cluster.StateRunning}),
			store.SetStatus(id, cluster.Status{State: cluster.StateRunning}))
	}
	for _, t := range tasks[min(w.replicas(), len(tasks)):] {
		w.write(store.DeleteTask(t))
	}
}

// run lets time pass and returns the number of replicas after each change.
func (w *world) run(d time.Duration) (steps []int) {
	w.t.Helper()
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(interval) {
		used := map[string]traffic.TaskUse{}
		tasks := w.st.View().TasksOf("web")
		for i, t := range tasks {
			if i >= w.silent && !math.IsNaN(w.load) {
				used[t.ID] = traffic.TaskUse{CPU: w.load / float64(len(tasks))}
			}
			if i < w.starting {
				used[t.ID] = traffic.TaskUse{CPU: 4, Young: true}
			}
		}
		w.p.follow(w.now, w.st.View())
		task := func(_, id string) (traffic.TaskUse, bool) { u, known := used[id]; return u, known }
		m := measurements{task, func(string) traffic.Use { return w.use }}
		for _, group := range w.p.plan(w.now, w.st.View(), m) {
			failure := w.st.View().Service("web").ScaleErr
			if w.write(group...); w.st.View().Service("web").ScaleErr == failure {
				steps = append(steps, w.replicas())
			}
		}
		w.settle()
	}
	return steps
}

func (w *world) wants(what string, got []int, want ...int) {
	w.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Errorf("%s: %v, want %v", what, got, want)
	}
}

func TestReplicasFollowTheLoad(t *testing.T) {
	w := newWorld(t, 2)
	w.load = 1 // 50 % of two cores
	w.wants("as much as it should be", w.run(10*time.Minute))
	w.load = 1.05
	w.wants("within the tolerance", w.run(10*time.Minute))
	w.load = 3
	w.wants("more at once", w.run(time.Minute), 6)
	if why := w.st.View().Service("web").Scaled; !strings.Contains(why, "from 2 to 6") || !strings.Contains(why, "150% of their reserved CPU") {
		t.Error(why)
	}
	w.load = 50
	w.wants("in steps, up to the limit", w.run(time.Minute), 12, 20)
	w.load = 1.5
	w.wants("fewer after five calm minutes", w.run(4*time.Minute+30*time.Second))
	w.wants("to what the load needs", w.run(time.Minute), 3)
	w.load = 0
	w.wants("not below the limit", w.run(20*time.Minute), 2)
}

func TestAShortPauseRemovesNoTasks(t *testing.T) {
	w := newWorld(t, 10)
	w.load = 5
	w.run(10 * time.Minute)
	for range 5 {
		w.load = 1
		w.wants("quiet for four minutes", w.run(4*time.Minute))
		w.load = 5
		w.wants("busy again", w.run(30*time.Second))
	}
}

func TestMissingValues(t *testing.T) {
	w := newWorld(t, 4)
	w.load = math.NaN()
	w.wants("no values", w.run(20*time.Minute))
	w.load, w.silent = 0.4, 3
	w.wants("tasks without values may be busy", w.run(20*time.Minute))
	w.load, w.silent = 8, 3 // 2 cores in the one that is known
	w.wants("or idle", w.run(15*time.Second))
}

func TestTheStartOfTasksAddsNoMore(t *testing.T) {
	w := newWorld(t, 4)
	w.load, w.starting = 2, 4
	w.wants("all tasks start", w.run(time.Minute))
	w.starting = 2
	w.wants("the others are at the target", w.run(time.Minute))
	w.load = 4
	w.wants("the load doubles", w.run(interval), 8)
}

func TestNoTaskIsRemovedDuringAnUpdate(t *testing.T) {
	w := newWorld(t, 8)
	s := *w.st.View().Service("web")
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	w.write(store.Services.Update(&s))
	w.wants("an update runs", w.run(20*time.Minute))
	s = *w.st.View().Service("web")
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateCompleted}
	w.write(store.Services.Update(&s))
	w.wants("it has ended", w.run(time.Minute), 2)
}
