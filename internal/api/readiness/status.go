package readiness

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// Status describes how many tasks of a service run, and what prevents the others from
// running.
type Status struct {
	Job             bool // its tasks complete instead of serving
	Serving, Wanted int
	Ended           int               // tasks among Serving that have completed and are not restarted, although the service is no job
	Started         int               // tasks with a running container, healthy or not
	Now             string            // state of a task that does not run yet, such as "preparing"
	Why             string            // why tasks are missing; "" if the reason is not known
	Reason          statustext.Reason // the kind of Why
	GiveUpAfter     time.Duration     // how long Why may last before the deployment fails; 0: no limit
	RolledBack      bool              // the service has its previous spec again
	FailedTask      *swarm.Task       // the task that Why describes
	Probation       time.Duration     // how long the tasks must keep running: after a crash, and while an update is monitored
	Failures        int               // number of failed tasks, since a Tracker may miss the time between two tasks
}

// Serves reports whether all tasks run, or have completed.
func (s Status) Serves() bool { return s.Serving >= s.Wanted && s.Why == "" }

// Progress returns the status of the named service for clients.
func (s Status) Progress(name string) skepapi.ServiceProgress {
	return skepapi.ServiceProgress{Name: name, Serving: s.Serving, Wanted: s.Wanted, Ended: s.Ended, Job: s.Job, Now: s.Now, Why: s.Why}
}

// Limits of the wait for a service.
const (
	steadyTime     = 2 * time.Second  // how long changed services must run before the deployment succeeds
	DefaultTimeout = 10 * time.Minute // of a deployment
	maxFailures    = 3                // of one slot, before the service counts as failed
	PendingTimeout = 30 * time.Second // for a task without a suitable node: one may become free
	RestartTimeout = 2 * time.Second  // for a slot without a task: the next one may be on its way
	crashTime      = time.Minute      // after a task that failed sooner than this, the next one may crash too
	maxMonitor     = 2 * time.Minute  // for an update to complete once its tasks run
	Immediately    = time.Nanosecond
)

// place is a slot or, for global services, a node. Each place has one task at a time.
type place struct {
	slot int
	node string
}

func placeOf(t swarm.Task) place {
	if t.Slot != 0 {
		return place{slot: t.Slot}
	}
	return place{node: t.NodeID}
}

func (p place) compare(q place) int {
	return cmp.Or(cmp.Compare(p.slot, q.slot), strings.Compare(p.node, q.node))
}

// Of returns the status of a service from the tasks of its present spec, also those that have ended.
func Of(s swarm.Service, tasks []swarm.Task) Status {
	failures := map[place]int{}
	for _, t := range tasks {
		if endedUnexpectedly(s, t) {
			failures[placeOf(t)]++
		}
	}
	return statusOf(s, tasks, failures)
}

// statusOf computes the status of a service. tasks are those of its present spec, and failures has
// the number of failed tasks in each place.
func statusOf(s swarm.Service, tasks []swarm.Task, failures map[place]int) (st Status) {
	places := map[place][]swarm.Task{}
	for _, t := range tasks {
		places[placeOf(t)] = append(places[placeOf(t)], t)
	}
	st.Job = cluster.Job(&s.Spec)
	if Scheduled(&s.Spec) {
		return st
	}
	if s.Spec.Mode.Global != nil {
		maps.DeleteFunc(places, func(_ place, tasks []swarm.Task) bool { return vacated(tasks) })
	}
	st.Wanted = len(places)
	if n := ReplicasOf(s.Spec.Mode); n != nil {
		st.Wanted = int(min(*n, 1<<30))
	}
	for _, p := range slices.SortedFunc(maps.Keys(places), place.compare) {
		st.Failures += failures[p]
		st.place(s, places[p], failures[p])
	}
	if st.Job && st.Started > st.Serving && st.GiveUpAfter == PendingTimeout { // running tasks will make room
		st.GiveUpAfter = 0
	}
	if s.UpdateStatus != nil && !st.Job {
		st.addUpdate(s.UpdateStatus)
	}
	return st
}

// addUpdate adds the status of the service's update, whose reason replaces that of the tasks.
func (st *Status) addUpdate(u *swarm.UpdateStatus) {
	switch reason := statustext.ReasonOfUpdate(u); u.State {
	case swarm.UpdateStatePaused:
		// A paused update is no failure if all tasks serve, unless a failed hook has paused it.
		if st.Serving < st.Wanted || reason == statustext.HookFailed {
			st.Why, st.Reason, st.GiveUpAfter = u.Message, reason, Immediately
			if st.FailedTask != nil {
				st.Why += ": " + Reason(*st.FailedTask)
			}
		}
	case swarm.UpdateStateUpdating:
		st.Probation = maxMonitor // the swarm may still pause it or roll it back
		switch reason {
		case statustext.HookUnplaced, statustext.AwaitsAllocation, statustext.MoveFailed: // what it waits for may never come
			st.Why, st.Reason, st.GiveUpAfter, st.FailedTask = "is "+u.Message, reason, PendingTimeout, nil
		case statustext.HookRuns, statustext.AwaitsMove: // these have no time limit
			st.Why, st.Reason = "is "+u.Message, reason
		}
	case swarm.UpdateStateRollbackStarted:
		st.Why, st.Reason = "rolls back: "+u.Message, reason
	case swarm.UpdateStateRollbackCompleted, swarm.UpdateStateRollbackPaused:
		st.Why, st.Reason, st.GiveUpAfter, st.RolledBack = "was rolled back: "+u.Message, reason, Immediately, true
		if st.FailedTask != nil && u.State == swarm.UpdateStateRollbackPaused {
			st.Why += ": " + Reason(*st.FailedTask)
		}
	}
}

// vacated reports whether the swarm has taken a global service off the node of the tasks, as it does for a drain.
func vacated(tasks []swarm.Task) bool {
	last := slices.MaxFunc(tasks, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return !slices.ContainsFunc(tasks, Wanted) && !failed(last) && last.Status.State != swarm.TaskStateComplete
}

// ReplicasOf returns the number of tasks that a service should have, or that a job should complete.
// It returns nil for global services.
func ReplicasOf(m swarm.ServiceMode) *uint64 {
	switch {
	case m.Replicated != nil:
		return m.Replicated.Replicas
	case m.ReplicatedJob != nil:
		return m.ReplicatedJob.TotalCompletions
	}
	return nil
}

// place adds the tasks of one place to the status. failures is the number of tasks that have failed there.
func (st *Status) place(s swarm.Service, tasks []swarm.Task, failures int) {
	slices.SortFunc(tasks, func(a, b swarm.Task) int { return b.CreatedAt.Compare(a.CreatedAt) }) // the newest first
	current := slices.IndexFunc(tasks, func(t swarm.Task) bool { return Wanted(t) && !Ended(t) })
	lastFailed := slices.IndexFunc(tasks, func(t swarm.Task) bool { return endedUnexpectedly(s, t) })
	if current >= 0 && lastFailed > current+1 { // another task has run between the failed one and the current one
		lastFailed = -1
	}
	switch runs := current >= 0 && tasks[current].Status.State == swarm.TaskStateRunning; {
	case runs && st.Job:
		st.Now = string(swarm.TaskStateRunning)
		st.Started++
		return
	case runs || st.Job && slices.ContainsFunc(tasks, func(t swarm.Task) bool { return t.Status.State == swarm.TaskStateComplete }):
		st.Serving++
		st.Started++
		if runs && lastFailed >= 0 {
			st.Probation = max(st.Probation, probation(tasks[current], tasks[lastFailed]))
		}
		return
	}
	if current < 0 {
		if tasks[0].Status.State == swarm.TaskStateComplete && lastFailed != 0 { // the newest task has completed, and was meant to
			st.Ended++
			st.Serving++
			st.Started++
		} else if lastFailed >= 0 {
			st.SetWhy(tasks[lastFailed], "has ended: "+Reason(tasks[lastFailed]), RestartTimeout)
		}
		return
	}
	t := tasks[current]
	st.Now = string(t.Status.State)
	if t.Status.State == swarm.TaskStateStarting && t.Status.ContainerStatus != nil && t.Status.ContainerStatus.PID != 0 {
		st.Started++ // the container runs, but is not healthy yet
	}
	switch reason := statustext.ReasonOfTask(t.Status.Err); {
	case lastFailed >= 0 && failures >= maxFailures:
		st.SetWhy(tasks[lastFailed], fmt.Sprintf("has ended %d times: %s", failures, Reason(tasks[lastFailed])), Immediately)
	case t.Status.State == swarm.TaskStatePending && reason == statustext.TaskWaits, // for its volumes
		t.Status.State == swarm.TaskStateStarting && reason == statustext.TaskStartsSlowly:
		st.setReason(t, reason, t.Status.Err, 0)
	case (t.Status.State == swarm.TaskStatePending || t.Status.State == swarm.TaskStateNew) && t.Status.Err != "": // it waits for a node, or for a subnet
		st.SetWhy(t, "waits: "+t.Status.Err, PendingTimeout)
	case lastFailed >= 0 && t.DesiredState == swarm.TaskStateReady && restartDelay(s) >= DefaultTimeout:
		st.SetWhy(tasks[lastFailed], fmt.Sprintf("has ended and is restarted only after %v: %s", restartDelay(s), Reason(tasks[lastFailed])), RestartTimeout)
	case lastFailed >= 0:
		st.SetWhy(tasks[lastFailed], "has ended: "+Reason(tasks[lastFailed]), 0)
	}
}

// probation returns how long a running task must be watched to see that it outlives the failed one before it. It
// returns 0 if that one has lived longer than crashTime, or if the running task has clearly done so.
func probation(running, before swarm.Task) time.Duration {
	lifetime := before.Status.Timestamp.Sub(before.CreatedAt)
	if lifetime > crashTime || time.Since(running.Status.Timestamp) > 2*crashTime { // twice, since the client's clock may differ
		return 0
	}
	return max(lifetime, 0) + steadyTime
}

// restartDelay returns the delay that a service has set, or 0.
func restartDelay(s swarm.Service) time.Duration {
	if p := s.Spec.TaskTemplate.RestartPolicy; p != nil && p.Delay != nil {
		return *p.Delay
	}
	return 0
}

// SetWhy sets the reason for missing tasks. Of several reasons, the one with the shortest time
// limit stays. If giveUpAfter is 0, there is no limit.
func (st *Status) SetWhy(t swarm.Task, why string, giveUpAfter time.Duration) {
	st.setReason(t, statustext.ReasonOther, why, giveUpAfter)
}

// setReason is SetWhy for a reason that callers tell apart.
func (st *Status) setReason(t swarm.Task, reason statustext.Reason, why string, giveUpAfter time.Duration) {
	hasShorterLimit := giveUpAfter != 0 && (st.GiveUpAfter == 0 || giveUpAfter < st.GiveUpAfter) // 0 is no limit
	if st.Why != "" && !hasShorterLimit {
		return
	}
	st.Why, st.Reason, st.GiveUpAfter, st.FailedTask = why, reason, giveUpAfter, &t
}

// Wanted reports whether the swarm wants a task to run, now or later.
func Wanted(t swarm.Task) bool {
	switch t.DesiredState {
	case swarm.TaskStateShutdown, swarm.TaskStateRemove, swarm.TaskStateOrphaned:
		return false
	}
	return true
}

// Ended reports whether a task has ended.
func Ended(t swarm.Task) bool {
	return failed(t) || slices.Contains([]swarm.TaskState{swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateRemove, swarm.TaskStateOrphaned}, t.Status.State)
}

func failed(t swarm.Task) bool {
	return t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
}

// endedUnexpectedly reports whether a task has failed, or has ended although the service restarts tasks that
// end without an error.
func endedUnexpectedly(s swarm.Service, t swarm.Task) bool {
	p := s.Spec.TaskTemplate.RestartPolicy
	alwaysRestarts := !cluster.Job(&s.Spec) && (p == nil || p.Condition == "" || p.Condition == swarm.RestartPolicyConditionAny)
	return failed(t) || alwaysRestarts && t.Status.State == swarm.TaskStateComplete
}

// Reason returns why a task has ended, in one line.
func Reason(t swarm.Task) string {
	if t.Status.State == swarm.TaskStateComplete {
		return "its program exits"
	}
	return strings.Join(strings.Fields(cmp.Or(t.Status.Err, t.Status.Message, string(t.Status.State))), " ")
}

// JobFailed reports whether the last run of a job has failed: not all tasks have completed, and
// none runs.
func JobFailed(s swarm.Service, tasks []swarm.Task) bool {
	st := statusOf(s, tasks, nil)
	return st.Job && st.Serving < st.Wanted && st.Started == st.Serving && st.FailedTask != nil && failed(*st.FailedTask)
}

// FinishedForGood reports whether a task has completed, and no later one has taken its place.
func FinishedForGood(t swarm.Task, all []swarm.Task) bool {
	return t.Status.State == swarm.TaskStateComplete &&
		!slices.ContainsFunc(all, func(x swarm.Task) bool { return placeOf(x) == placeOf(t) && x.CreatedAt.After(t.CreatedAt) })
}
