package sim

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// These functions write to the store as package control does for users.

// Replicated returns the spec of a service. part is the behaviour of its tasks; see Part.
func Replicated(name, part string, replicas uint64) swarm.ServiceSpec {
	delay := 5 * time.Second
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{Image: part},
			RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay},
		},
		Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
	}
}

// Global is Replicated for a global service.
func Global(name, part string) swarm.ServiceSpec {
	spec := Replicated(name, part, 0)
	spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
	return spec
}

// Job returns the spec of a job with a number of tasks, of which atATime run at the same time.
func Job(name, part string, total, atATime uint64) swarm.ServiceSpec {
	spec := Replicated(name, part, 0)
	spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: &total, MaxConcurrent: &atATime}}
	return spec
}

// GlobalJob returns the spec of a job on every node.
func GlobalJob(name, part string) swarm.ServiceSpec {
	spec := Replicated(name, part, 0)
	spec.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}
	return spec
}

// Create creates a service and returns its id.
func (s *Swarm) Create(spec swarm.ServiceSpec) string {
	s.T.Helper()
	svc := &cluster.Service{ID: s.NewID(), Spec: &spec}
	slot.Create(svc, time.Now())
	s.Must(store.Services.Create(svc))
	return svc.ID
}

// Update changes a service's spec.
func (s *Swarm) Update(id string, change func(*swarm.ServiceSpec)) {
	s.T.Helper()
	s.change(id, func(svc *cluster.Service) {
		written, auth := svc.Written()
		spec := clone(*written)
		change(&spec)
		old := *svc
		slot.Update(svc, &spec, auth, time.Now())
		slot.KeepRollbackTarget(svc, &old, s.View(), time.Now())
	})
}

// Rollback restores a service's previous spec.
func (s *Swarm) Rollback(id string) {
	s.T.Helper()
	s.change(id, func(svc *cluster.Service) {
		now := time.Now()
		svc.Spec, svc.Previous = svc.Previous, svc.Spec
		svc.Update = &swarm.UpdateStatus{
			State: swarm.UpdateStateRollbackStarted, StartedAt: &now, Message: "manually requested rollback",
		}
	})
}

// Scale sets a service's replicas.
func (s *Swarm) Scale(id string, replicas uint64) {
	s.T.Helper()
	s.Update(id, func(spec *swarm.ServiceSpec) {
		spec.Mode = swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}}
	})
}

func (s *Swarm) change(id string, change func(*cluster.Service)) {
	s.T.Helper()
	err := s.write(s.ctx, func(v store.View) []store.Change {
		svc := *v.Service(id)
		change(&svc)
		if slot.ScheduleOf(&svc) == nil {
			svc.Run(time.Now())
		}
		return []store.Change{store.Services.Update(&svc)}
	})
	if err != nil {
		s.T.Fatal(err)
	}
}

// Remove removes a service.
func (s *Swarm) Remove(id string) {
	s.T.Helper()
	err := s.write(s.ctx, func(v store.View) []store.Change {
		return []store.Change{store.Services.Delete(v.Service(id))}
	})
	if err != nil {
		s.T.Fatal(err)
	}
}

// Network creates an overlay network and returns its id.
func (s *Swarm) Network(spec swarm.NetworkSpec) string {
	s.T.Helper()
	n := &cluster.Network{ID: s.NewID(), Spec: &spec}
	s.Must(store.Networks.Create(n))
	return n.ID
}

func clone[T any](x T) (y T) {
	b, err := json.Marshal(x)
	if err == nil {
		err = json.Unmarshal(b, &y)
	}
	if err != nil {
		panic(fmt.Sprintf("a spec that is not JSON: %v", err))
	}
	return y
}

// Running returns the number of a service's tasks that should run and serve.
func Running(v store.View, service string) (n int) {
	for _, t := range v.TasksOf(service) {
		if t.Desired == cluster.StateRunning && t.Status.State == cluster.StateRunning && t.Status.Serving {
			n++
		}
	}
	return n
}

// Completed returns the number of slots in which the present run of a job has completed.
func Completed(v store.View, job string) int {
	places := map[cluster.SlotKey]bool{}
	for _, t := range v.TasksOf(job) {
		if t.Iteration == v.Service(job).JobIteration && t.Status.State == cluster.StateComplete {
			places[t.Key()] = true
		}
	}
	return len(places)
}

// Settled reports whether a service has exactly want running tasks and no other active ones.
func Settled(v store.View, service string, want int) bool {
	wanted := 0
	for _, t := range v.TasksOf(service) {
		if t.Desired <= cluster.StateRunning {
			wanted++
		}
	}
	return wanted == want && Running(v, service) == want
}

// ByNode returns the number of active tasks of a service by host name.
func ByNode(v store.View, service string) map[string]int {
	out := map[string]int{}
	for _, t := range v.TasksOf(service) {
		if n := v.Node(t.NodeID); n != nil && t.Desired <= cluster.StateRunning {
			out[n.Description.Hostname]++
		}
	}
	return out
}
