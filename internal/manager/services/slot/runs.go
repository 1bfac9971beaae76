package slot

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// Run is a run of a job or of a scheduled service, as far as its tasks are in the history.
type Run struct {
	// Number is the iteration of a job. For other services it is the version of the spec that started the run.
	Number         uint64
	Started, Ended time.Time
	// State is pending, running, complete or failed. A run is pending while it waits for a node or an address.
	State swarm.TaskState
	// Err says why the run waits or has failed. While it is running, Err is that of an attempt that is being repeated.
	Err      string
	ExitCode int
	// Task is the ID of the task that Err is about. Without an error it is the last task, if there is one.
	Task string
	// Current means that no later run was started.
	Current bool
}

// Runs returns the runs of a service, the newest first.
func Runs(s *cluster.Service, tasks []*cluster.Task, v view) []Run {
	specOf := func(t *cluster.Task) *swarm.ServiceSpec {
		if of := v.SpecOf(t.ServiceID, t.SpecVersion); of != nil {
			return of.Spec
		}
		return s.Spec
	}
	job, byRun := cluster.Job(s.Spec), map[uint64][]*cluster.Task{}
	current, taskless := s.JobIteration, Run{Number: s.JobIteration, Started: s.JobStarted}
	if !job {
		current, taskless = s.Spec.TaskTemplate.ForceUpdate, Run{Number: s.SpecVersion, Started: s.UpdatedAt}
	}
	for _, t := range tasks {
		key := t.Iteration
		if !job {
			key = specOf(t).TaskTemplate.ForceUpdate
		}
		byRun[key] = append(byRun[key], t)
	}
	var runs []Run
	for key, runTasks := range byRun {
		oldest := slices.MinFunc(runTasks, func(a, b *cluster.Task) int { return cmp.Compare(a.SpecVersion, b.SpecVersion) })
		places := Places(runTasks)
		r := summarize(places, specOf, v)
		r.Number, r.Current = key, key == current
		if !job {
			r.Number = oldest.SpecVersion
		}
		// The current run is not over while some of its places have yet to get their task.
		if r.Current && r.Over() && !slices.ContainsFunc(runTasks, TimedOut) &&
			(len(places) < min(size(s.Spec), size(specOf(oldest))) || s.Spec.Mode.Global != nil && s.Updating()) {
			r.State, r.Ended = swarm.TaskStateRunning, time.Time{}
		}
		runs = append(runs, r)
	}
	if byRun[current] == nil && !Idle(s) && !noReplicas(s.Spec) {
		taskless.Current, taskless.State = true, swarm.TaskStateRunning
		if s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
			taskless.State, taskless.Err = swarm.TaskStatePending, "no suitable node has a task yet"
		}
		if j := s.Spec.Mode.ReplicatedJob; j != nil && j.TotalCompletions != nil && *j.TotalCompletions == 0 {
			taskless.State, taskless.Err = swarm.TaskStatePending, "the job has 0 replicas"
		}
		runs = append(runs, taskless)
	}
	slices.SortFunc(runs, func(a, b Run) int { return cmp.Compare(b.Number, a.Number) })
	return runs
}

// Over reports whether the run has completed or failed.
func (r Run) Over() bool {
	return r.State == swarm.TaskStateComplete || r.State == swarm.TaskStateFailed
}

// size returns the number of places of a run, or 0 if it depends on the nodes.
func size(spec *swarm.ServiceSpec) int {
	switch m := spec.Mode; {
	case m.ReplicatedJob != nil && m.ReplicatedJob.TotalCompletions != nil:
		return int(*m.ReplicatedJob.TotalCompletions)
	case m.Replicated != nil && m.Replicated.Replicas != nil:
		return int(*m.Replicated.Replicas)
	}
	return 0
}

// precedence lists the states of places. A run has the last one that one of its places has.
var precedence = []swarm.TaskState{swarm.TaskStateComplete, swarm.TaskStateFailed, swarm.TaskStatePending, swarm.TaskStateRunning}

// summarize returns the times and the result of a run.
func summarize(places []Place, specOf func(*cluster.Task) *swarm.ServiceSpec, v view) (r Run) {
	start, end := places[0].Tasks[0].CreatedAt, time.Time{}
	for _, pl := range places {
		last := pl.Tasks[len(pl.Tasks)-1]
		if at := pl.Tasks[0].CreatedAt; at.Before(start) {
			start = at
		}
		if last.Status.At.After(end) {
			end = last.Status.At
		}
		next := resultOf(pl, RestartOf(specOf(last)), v)
		if order := slices.Index(precedence, next.State) - slices.Index(precedence, r.State); order > 0 || order == 0 && r.Err == "" {
			r = next
		}
	}
	if r.Started = start; r.Over() {
		r.Ended = end
	}
	return r
}

// resultOf returns the state of one place of a run.
func resultOf(pl Place, policy Restart, v view) Run {
	last := pl.Tasks[len(pl.Tasks)-1]
	about := func(state swarm.TaskState, t *cluster.Task) Run {
		return Run{State: state, Task: t.ID, ExitCode: t.Status.ExitCode, Err: cmp.Or(t.Status.Err, t.Status.Message)}
	}
	wanted := last.Desired <= cluster.StateRunning
	switch st := last.Status; {
	case st.State == cluster.StateComplete:
		return Run{State: swarm.TaskStateComplete, Task: last.ID}
	case TimedOut(last):
		return Run{State: swarm.TaskStateFailed, Task: last.ID, Err: last.Rejected}
	case st.State.Terminal() && (!wanted || !policy.ShouldReplace(last, pl.Tasks)):
		return about(swarm.TaskStateFailed, last)
	case !wanted && last.NodeID != "" && v.Node(last.NodeID).Down():
		return Run{State: swarm.TaskStateFailed, Task: last.ID, Err: "its node is down"}
	case st.State < cluster.StateAssigned && st.Err != "":
		return about(swarm.TaskStatePending, last)
	}
	if t := pl.LastFailed(); t != nil {
		return about(swarm.TaskStateRunning, t)
	}
	return Run{State: swarm.TaskStateRunning, Task: last.ID}
}

// LastFailed returns the last task of the place that has failed or was rejected, or nil.
func (p Place) LastFailed() *cluster.Task {
	for _, t := range slices.Backward(p.Tasks) {
		if t.Status.State == cluster.StateFailed || t.Status.State == cluster.StateRejected {
			return t
		}
	}
	return nil
}

const timedOut = "it has not ended within "

// TimeOut returns a copy of a task that stops and fails because its run has reached the time limit.
func TimeOut(t *cluster.Task, limit time.Duration) *cluster.Task {
	c := *t
	c.Desired, c.Rejected = cluster.StateShutdown, timedOut+limit.String()
	return &c
}

// TimedOut reports whether TimeOut has stopped a task.
func TimedOut(t *cluster.Task) bool { return strings.HasPrefix(t.Rejected, timedOut) }
