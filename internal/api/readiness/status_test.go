package readiness

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// task returns a task of a service with the given age in seconds.
func task(slot, age int, wanted, state swarm.TaskState, why string) swarm.Task {
	t := swarm.Task{ID: string(state), Slot: slot, DesiredState: wanted, Status: swarm.TaskStatus{State: state, Err: why}}
	t.CreatedAt = time.Unix(int64(1000-age), 0)
	return t
}

func TestReasonsForMissingTasks(t *testing.T) {
	const run, down = swarm.TaskStateRunning, swarm.TaskStateShutdown
	two := uint64(2)
	plain := swarm.ServiceSpec{Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &two}}}
	once := plain
	once.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	job := once
	job.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: &two}}
	const end = swarm.TaskStateComplete
	ok := task(1, 9, run, run, "")
	for _, c := range []struct {
		name     string
		spec     swarm.ServiceSpec
		update   *swarm.UpdateStatus
		tasks    []swarm.Task
		failures int // of slot 2
		serving  int
		why      string
		patience time.Duration
		gaveUp   bool
	}{
		{name: "serves", spec: plain, tasks: []swarm.Task{ok, task(2, 9, run, run, "")}, serving: 2},
		{name: "serves after failures", spec: plain, failures: 5, serving: 2,
			tasks: []swarm.Task{ok, task(2, 1, run, run, ""), task(2, 9, down, swarm.TaskStateFailed, "x")}},
		{name: "comes", spec: plain, tasks: []swarm.Task{ok, task(2, 1, run, swarm.TaskStatePreparing, "")}, serving: 1},
		{name: "task not created yet", spec: plain, tasks: []swarm.Task{ok}, serving: 1},
		{name: "an earlier failure is not the reason", spec: plain, serving: 1, tasks: []swarm.Task{ok,
			task(2, 1, run, swarm.TaskStateReady, ""), task(2, 5, down, run, ""), task(2, 9, down, swarm.TaskStateFailed, "exit 3")}},
		{name: "failed once", spec: plain, failures: 1, serving: 1, why: "has ended: exit 3",
			tasks: []swarm.Task{ok, task(2, 1, run, swarm.TaskStateReady, ""), task(2, 9, down, swarm.TaskStateFailed, "exit 3")}},
		{name: "goes on failing", spec: plain, failures: 3, serving: 1, why: "has ended 3 times: exit 3", patience: Immediately,
			tasks: []swarm.Task{ok, task(2, 9, down, swarm.TaskStateFailed, "exit 3"), task(2, 1, run, swarm.TaskStateReady, "")}},
		{name: "does not come again", spec: once, failures: 1, serving: 1, why: "has ended: exit 3", patience: RestartTimeout,
			tasks: []swarm.Task{ok, task(2, 9, down, swarm.TaskStateFailed, "exit 3")}},
		{name: "task completed", spec: once, tasks: []swarm.Task{ok, task(2, 9, down, swarm.TaskStateComplete, "")}, serving: 2},
		{name: "long-running task keeps exiting", spec: plain, failures: 3, serving: 1, why: "has ended 3 times: its program exits", patience: Immediately,
			tasks: []swarm.Task{ok, task(2, 9, down, swarm.TaskStateComplete, ""), task(2, 1, run, swarm.TaskStateReady, "")}},
		{name: "finds no node", spec: plain, serving: 1, why: "waits: no suitable node", patience: PendingTimeout,
			tasks: []swarm.Task{ok, task(2, 9, run, swarm.TaskStatePending, "no suitable node")}},
		{name: "waits for its network", spec: plain, serving: 1, why: "waits: the subnet overlaps", patience: PendingTimeout,
			tasks: []swarm.Task{ok, task(2, 9, run, swarm.TaskStateNew, "the subnet overlaps")}},
		{name: "paused", spec: plain, update: &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: "update paused due to x"}, serving: 1,
			why: "update paused due to x", patience: Immediately, tasks: []swarm.Task{ok}},
		{name: "rolled back", spec: plain, update: &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, Message: "rollback completed"}, serving: 2,
			why: "was rolled back: rollback completed", patience: Immediately, tasks: []swarm.Task{ok, task(2, 9, run, run, "")}},
		{name: "is done", spec: job, tasks: []swarm.Task{task(0, 9, end, end, ""), task(2, 9, end, end, ""), task(2, 10, down, swarm.TaskStateFailed, "exit 3")}, serving: 2},
		{name: "works", spec: job, tasks: []swarm.Task{task(0, 9, end, end, ""), task(2, 9, end, run, "")}, serving: 1},
		{name: "has failed", spec: job, tasks: []swarm.Task{task(0, 9, end, end, ""), task(2, 9, down, swarm.TaskStateFailed, "exit 3")}, serving: 1,
			why: "has ended: exit 3", patience: RestartTimeout, gaveUp: true},
		{name: "job is retried", spec: job, tasks: []swarm.Task{task(0, 9, end, end, ""), task(2, 9, down, swarm.TaskStateFailed, "exit 3"), task(2, 8, end, run, "")}, serving: 1},
		{name: "global", spec: swarm.ServiceSpec{Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}}}, tasks: []swarm.Task{ok, task(2, 9, run, run, "")}, serving: 2},
	} {
		got := statusOf(swarm.Service{Spec: c.spec, UpdateStatus: c.update}, c.tasks, map[place]int{{slot: 2}: c.failures})
		if got.Wanted != 2 || got.Serving != c.serving || got.Why != c.why || got.GiveUpAfter != c.patience {
			t.Errorf("%s: unexpected status: %d of %d serving, reason %q, give up after %v", c.name, got.Serving, got.Wanted, got.Why, got.GiveUpAfter)
		}
		if got := JobFailed(swarm.Service{Spec: c.spec}, c.tasks); got != c.gaveUp {
			t.Errorf("%s: jobFailed = %t, want the opposite", c.name, got)
		}
		if serves := c.serving == 2 && c.why == ""; got.Serves() != serves {
			t.Errorf("%s: serves: %t", c.name, got.Serves())
		}
	}
}

// A missing image has been loaded. The next deployment ignores the tasks that failed without it.
func TestFailuresBeforeADeployDoNotCount(t *testing.T) {
	old := swarm.Service{ID: "s1", Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "old"}}}
	young := swarm.Service{ID: "s2", Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "young"}}}
	w := NewTracker(nil, old)
	fail := func(id string) swarm.Task {
		return swarm.Task{ID: id, Slot: 1, Status: swarm.TaskStatus{State: swarm.TaskStateRejected}}
	}
	for _, s := range []swarm.Service{old, young} {
		w.count(s, []swarm.Task{fail(s.ID + "a"), fail(s.ID + "b")})
		w.count(s, []swarm.Task{fail(s.ID + "a"), fail(s.ID + "b"), fail(s.ID + "c")})
	}
	if one := (place{slot: 1}); w.failures["s1"][one] != 1 || w.failures["s2"][one] != 3 {
		t.Errorf("counted %v", w.failures)
	}
}
