package taskwait

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/statustext"
)

// taskLister is a daemon that only has the tasks of one service.
type taskLister struct {
	client.APIClient
	current, outdated []swarm.Task
}

func (l taskLister) TaskList(_ context.Context, opts client.TaskListOptions) (r client.TaskListResult, _ error) {
	r.Items = append(r.Items, l.current...)
	if opts.Filters["_up-to-date"] == nil {
		r.Items = append(r.Items, l.outdated...)
	}
	return r, nil
}

func TestWhenTheWaitForAServiceEnds(t *testing.T) {
	const run, down, never = swarm.TaskStateRunning, swarm.TaskStateShutdown, time.Hour
	one, two, grace := uint64(1), uint64(2), 3*time.Minute
	replicated := swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &one}}
	global := swarm.ServiceMode{Global: &swarm.GlobalService{}}
	job := swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: &two}}
	ok, pending, crashed := task(1, 1, run, run, ""), task(1, 1, run, swarm.TaskStatePending, "no suitable node"),
		task(1, 5, down, swarm.TaskStateFailed, "exit 3")
	stopping := task(1, 9, down, run, "")
	stopping.Spec.ContainerSpec = &swarm.ContainerSpec{StopGracePeriod: &grace}
	status := func(state swarm.UpdateState, started int64, message string) *swarm.UpdateStatus {
		at := time.Unix(started, 0)
		return &swarm.UpdateStatus{State: state, StartedAt: &at, Message: message}
	}
	rolledBack := status(swarm.UpdateStateRollbackCompleted, 2, "rollback completed")
	for name, c := range map[string]struct {
		mode              swarm.ServiceMode
		policy            *swarm.RestartPolicy
		before, now       *swarm.UpdateStatus
		current, outdated []swarm.Task
		after             time.Duration
		want              string
	}{
		"no node": {mode: replicated, current: []swarm.Task{pending}, after: readiness.PendingTimeout, want: "web.1 waits: no suitable node"},
		"an old task still stops": {mode: replicated, current: []swarm.Task{pending}, outdated: []swarm.Task{stopping},
			after: readiness.PendingTimeout + grace, want: "no suitable node"},
		"tasks of a job wait for each other": {mode: job, current: []swarm.Task{task(0, 1, run, run, ""), pending}, after: never},
		"global without a node":              {mode: global, after: readiness.PendingTimeout, want: "no active node meets"},
		"global job without a node":          {mode: swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}, after: readiness.PendingTimeout, want: "no active node meets"},
		"a task that is not replaced": {mode: replicated, policy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure},
			current: []swarm.Task{task(1, 1, down, swarm.TaskStateComplete, "")}, after: readiness.RestartTimeout, want: "its program exits"},
		"a long restart delay": {mode: replicated, policy: &swarm.RestartPolicy{Delay: new(time.Hour)}, after: readiness.RestartTimeout,
			current: []swarm.Task{crashed, task(1, 1, swarm.TaskStateReady, swarm.TaskStateReady, "")}, want: "only after 1h0m0s: exit 3"},
		"a hook without a node": {mode: replicated, now: status(swarm.UpdateStateUpdating, 1, statustext.WaitsForHook("post-update", "no suitable node")),
			after: readiness.PendingTimeout, want: "is not complete\nweb is waiting for the post-update command, which cannot start: no suitable node"},
		"global on a drained node": {mode: global, current: []swarm.Task{task(2, 1, run, run, ""), task(1, 1, down, down, ""), crashed}, after: never},
		"no address": {mode: replicated, now: status(swarm.UpdateStateUpdating, 1, statustext.WaitsForAllocation+"it is in use"),
			after: readiness.PendingTimeout, want: "it is in use"},
		"rolled back": {mode: replicated, before: status(swarm.UpdateStateRollbackCompleted, 1, ""), now: rolledBack,
			current: []swarm.Task{ok}, outdated: []swarm.Task{crashed},
			want: "the update of service web was rolled back: rollback completed\nweb.1 has ended: exit 3"},
		"the rollback has paused": {mode: replicated, now: status(swarm.UpdateStateRollbackPaused, 2, "rollback paused"), current: []swarm.Task{ok},
			want: "was rolled back: rollback paused"},
		"an earlier rollback ends": {mode: replicated, before: status(swarm.UpdateStateRollbackStarted, 2, ""), now: rolledBack,
			current: []swarm.Task{ok}, after: never},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := swarm.Service{ID: "s", Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web"}, Mode: c.mode}, UpdateStatus: c.before}
				s.Spec.TaskTemplate.RestartPolicy = c.policy
				watch, start := WatchService(taskLister{current: c.current, outdated: c.outdated}, s), time.Now()
				s.UpdateStatus = c.now
				var err error
				for time.Since(start) < never {
					if _, err = watch.Check(t.Context(), s); err != nil {
						break
					}
					time.Sleep(time.Second)
				}
				if time.Since(start) != c.after || c.want != "" && !(Failed(err) && strings.Contains(err.Error(), c.want)) {
					t.Errorf("after %v: %v\nwant after %v: %s", time.Since(start), err, c.after, c.want)
				}
			})
		})
	}
}

// task returns a task of a service with the given age in seconds.
func task(slot, age int, wanted, state swarm.TaskState, why string) swarm.Task {
	t := swarm.Task{ID: string(state), Slot: slot, DesiredState: wanted, Status: swarm.TaskStatus{State: state, Err: why}}
	t.CreatedAt = time.Unix(int64(1000-age), 0)
	return t
}
