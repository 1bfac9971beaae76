package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Job is a service that runs from time to time: a job, or a service with a schedule.
type Job struct {
	ID, Name string
	Schedule string    // with its time zone; empty if users start the job
	Paused   bool      `json:",omitempty"`
	Next     time.Time `json:",omitzero"`
	// Exclusive means that a run must neither replace the one in progress nor start beside it.
	Exclusive bool `json:",omitempty"`
	// Due is the last time of the schedule that was handled.
	Due time.Time `json:",omitzero"`
	// Skipped is the last time at which the job was not started, because it was running.
	Skipped time.Time `json:",omitzero"`
	// Skips are the last times of the schedule without a run, the oldest first.
	Skips []cluster.Skip `json:",omitempty"`
	Runs  []Run          // the newest first
}

// Run is a run of a job, as far as its tasks are in the history.
type Run struct {
	Number  uint64
	Started time.Time
	Ended   time.Time       `json:",omitzero"`
	State   swarm.TaskState // pending, running, complete or failed
	// ExitCode and Err are those of the task that failed or waits, and Task is its ID. Otherwise Task is the last one.
	// A run that is running has them while a failed task is being repeated.
	ExitCode int    `json:",omitempty"`
	Err      string `json:",omitempty"`
	Task     string
}

// Jobs implements the calls about jobs.
type Jobs struct {
	calls *calls.Table
	store *store.Store
}

type listJobs struct{ Ref string }

// List returns all jobs, sorted by name, or the one with a name or id.
func (a *Jobs) List(ctx context.Context, ref string) ([]Job, error) {
	return calls.Ask(ctx, a.calls, "jobs", listJobs{ref}, a.list)
}

func (a *Jobs) list(_ context.Context, r listJobs) ([]Job, error) {
	v := a.store.View()
	services := v.Services()
	if r.Ref != "" {
		s, err := findService(v, r.Ref)
		if err != nil {
			return nil, err
		}
		if !isJob(s) {
			return nil, invalid("service %s is not a job and has no schedule", s.Spec.Name)
		}
		services = []*cluster.Service{s}
	}
	out := []Job{}
	for _, s := range services {
		if isJob(s) {
			out = append(out, jobOf(v, s, time.Now()))
		}
	}
	slices.SortFunc(out, func(a, b Job) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

func isJob(s *cluster.Service) bool { return cluster.Job(s.Spec) || slot.ScheduleOf(s) != nil }

func jobOf(v store.View, s *cluster.Service, now time.Time) Job {
	j := Job{ID: s.ID, Name: s.Spec.Name, Runs: []Run{}}
	for _, r := range slot.Runs(s, v.TasksOf(s.ID), v) {
		j.Runs = append(j.Runs, Run{Number: r.Number, Started: r.Started, Ended: r.Ended, State: r.State, ExitCode: r.ExitCode, Err: r.Err, Task: r.Task})
	}
	schedule := slot.ZonedScheduleOf(s)
	if schedule == nil {
		return j
	}
	j.Schedule, j.Paused = schedule.Times, schedule.Paused
	j.Exclusive = schedule.Overlap == labels.OverlapForbid && (cluster.Job(s.Spec) || slot.RunsByForce(s))
	if times, err := schedule.Parse(); err == nil && !j.Paused {
		j.Next = times.Next(now)
	}
	if s.Scheduled != nil {
		j.Due, j.Skipped, j.Skips = s.Scheduled.Since, s.Scheduled.Skipped, s.Scheduled.Skips
	}
	return j
}
