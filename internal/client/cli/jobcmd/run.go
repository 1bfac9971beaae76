package jobcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/service"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	runPoll = 200 * time.Millisecond
	// `job run` stops waiting for a run that has had no node for maxPending, or that has failed maxRetried times and has
	// no limit on its retries.
	maxPending = 30 * time.Second
	maxRetried = 3
)

// runJob starts a run of a job, and waits for its result unless detach is set.
func runJob(ctx context.Context, docker command.Cli, name string, detach, quiet, replace bool) error {
	j, err := getJob(ctx, docker, name)
	if err != nil {
		return err
	}
	w := runWatch{name: j.Name, failed: map[string]bool{}}
	if len(j.Runs) > 0 {
		last := j.Runs[0]
		// A run that is being retried has an Err, and does not count as running.
		if j.Exclusive && !replace && last.State == string(swarm.TaskStateRunning) && last.Err == "" {
			return fmt.Errorf("job %s is running: wait for it, or replace the run with 'skep job run --replace %[1]s'", j.Name)
		}
		w.after = last.Number
	}
	var restarts bool
	err = stack.UpdateService(ctx, docker.Client(), name, func(spec *swarm.ServiceSpec) {
		spec.TaskTemplate.ForceUpdate++
		if r := spec.Mode.Replicated; r != nil && r.Replicas != nil && *r.Replicas == 0 { // a run needs a task
			*r.Replicas = 1
		}
		p := spec.TaskTemplate.RestartPolicy
		w.limited = p != nil && p.MaxAttempts != nil && *p.MaxAttempts > 0
		restarts = spec.Mode.ReplicatedJob == nil && spec.Mode.GlobalJob == nil &&
			(p == nil || p.Condition == "" || p.Condition == swarm.RestartPolicyConditionAny)
	})
	if err != nil || detach {
		return err
	}
	if restarts {
		return service.WaitOnService(ctx, docker, name, quiet) // its tasks do not end
	}
	for shown := ""; ; {
		if j, err = getJob(ctx, docker, name); err != nil {
			return err
		}
		r, err := w.next(j.Runs, time.Now())
		if err != nil {
			return err
		}
		if result := r.result(); result != shown && !quiet {
			shown = result
			fmt.Fprintf(docker.Out(), "%s: %s\n", j.Name, result)
		}
		if r.State == string(swarm.TaskStateComplete) {
			return nil
		}
		if _, err := taskwait.NodesWithLeader(ctx, docker.Client(), client.NodeListOptions{}); err != nil { // fails without a leader
			return err
		}
		if err := poll.Sleep(ctx, runPoll); err != nil {
			return err
		}
	}
}

// runWatch follows the run that a command has started.
type runWatch struct {
	name    string
	after   uint64 // number of the last run before it
	limited bool   // the job has a limit on its retries

	number  uint64          // 0 until the run has been seen
	pending time.Time       // since when it waits for a node, or zero
	failed  map[string]bool // ids of its failed tasks
}

// next finds the watched run in runs, which has the newest first. The result is zero until the run appears.
// It returns an error if the run has failed or will not complete.
func (w *runWatch) next(runs []run, now time.Time) (run, error) {
	for _, r := range slices.Backward(runs) {
		if w.number == 0 && r.Number > w.after {
			w.number = r.Number
		}
	}
	if w.number == 0 {
		return run{}, nil
	}
	i := slices.IndexFunc(runs, func(r run) bool { return r.Number == w.number })
	if i < 0 {
		return run{}, fmt.Errorf("the run of job %s was stopped before it ended", w.name)
	}
	r := runs[i]
	if r.State != string(swarm.TaskStatePending) {
		w.pending = time.Time{}
	}
	switch swarm.TaskState(r.State) {
	case swarm.TaskStateFailed:
		return r, fmt.Errorf("job %s has failed: %s\nSee its output: skep service logs %[1]s", w.name, r.Err)
	case swarm.TaskStatePending:
		if w.pending.IsZero() {
			w.pending = now
		}
		if now.Sub(w.pending) >= maxPending {
			return r, fmt.Errorf("job %s has not started: %s\nThe run keeps waiting: skep job ls", w.name, r.Err)
		}
	case swarm.TaskStateRunning:
		if r.Err != "" {
			w.failed[r.Task] = true
		}
		if !w.limited && len(w.failed) >= maxRetried {
			return r, fmt.Errorf("job %s has failed %d times: %s\nIt is retried without a limit; --restart-max-attempts sets one", w.name, len(w.failed), r.Err)
		}
	}
	return r, nil
}
