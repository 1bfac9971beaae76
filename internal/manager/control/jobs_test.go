package control

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestJobs checks what users see of a job. As in Docker, the numbers start at 0.
func TestJobs(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	spec := webSpec("job")
	spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: ptr(uint64(2)), TotalCompletions: ptr(uint64(3))}}
	before := time.Now()
	if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	get := func() swarm.Service {
		t.Helper()
		all, err := a.Services.List(t.Context(), Filters{"name": {"job": true}}, true)
		if err != nil || len(all) != 1 {
			t.Fatalf("%d services, %v", len(all), err)
		}
		return all[0]
	}
	svc := get()
	if j := svc.JobStatus; j == nil || j.JobIteration.Index != 0 || j.LastExecution.Before(before) || j.LastExecution.Location() != time.UTC {
		t.Errorf("a new job: %+v", j)
	}
	for i, state := range []cluster.State{cluster.StateComplete, cluster.StateRunning} {
		task := slot.NewTask(store.View{}, s.store.View().Service(svc.ID), cluster.SlotKey{Slot: i + 1}, cluster.StateRunning, time.Time{})
		task.ID, task.NodeID = string(rune('a'+i)), "m1"
		if err := (seat{s.group, "m1"}).Propose(t.Context(), store.CreateTask(task), store.SetStatus(task.ID, cluster.Status{State: state})); err != nil {
			t.Fatal(err)
		}
	}
	if d := cmp.Diff(&swarm.ServiceStatus{RunningTasks: 1, DesiredTasks: 2, CompletedTasks: 1}, get().ServiceStatus); d != "" {
		t.Errorf("status: %s", d)
	}
	find := func(f Filters) (slots []int) {
		t.Helper()
		tasks, err := a.Tasks.List(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		for _, task := range tasks {
			if task.JobIteration == nil || task.DesiredState != swarm.TaskStateComplete {
				t.Errorf("task %d: desired state %s, job iteration %v; want complete and an iteration", task.Slot, task.DesiredState, task.JobIteration)
			}
			slots = append(slots, task.Slot)
		}
		return slots
	}
	for name, f := range map[string]Filters{
		"all": {}, "by desired state": {"desired-state": {"complete": true}}, "of this run": {"_up-to-date": {"true": true}},
	} {
		if d := cmp.Diff([]int{0, 1}, find(f)); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
	if got := find(Filters{"desired-state": {"running": true}}); got != nil {
		t.Errorf("job tasks with desired state running = %v, want none", got)
	}
	svc = get()
	if _, err := a.Services.Update(t.Context(), "job", svc.Version.Index, svc.Spec, ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	again := get()
	if again.JobStatus.JobIteration.Index != 1 || !again.JobStatus.LastExecution.After(svc.JobStatus.LastExecution) || again.UpdateStatus != nil {
		t.Errorf("job status after an update with the same spec = %+v, want a new run", again.JobStatus)
	}
	if d := cmp.Diff(&swarm.ServiceStatus{DesiredTasks: 2}, again.ServiceStatus); d != "" {
		t.Errorf("status of the next run: %s", d)
	}
	if got := find(Filters{"_up-to-date": {"true": true}}); got != nil {
		t.Errorf("up-to-date tasks = %v, want none from the previous run", got)
	}
	// The next run fails. Clients see that when no task is left to run.
	for i := range 3 {
		if u := get().UpdateStatus; u != nil {
			t.Errorf("after %d of 3 failures: %+v", i, u)
		}
		task := slot.NewTask(store.View{}, s.store.View().Service(svc.ID), cluster.SlotKey{Slot: i + 1}, cluster.StateShutdown, time.Time{})
		task.ID = string(rune('p' + i))
		if err := (seat{s.group, "m1"}).Propose(t.Context(), store.CreateTask(task), store.SetStatus(task.ID, cluster.Status{State: cluster.StateFailed, Err: "exit 3"})); err != nil {
			t.Fatal(err)
		}
	}
	if u := get().UpdateStatus; u == nil || u.State != swarm.UpdateStatePaused || u.Message != "job failed: exit 3" {
		t.Errorf("a job that failed: %+v", u)
	}
}
