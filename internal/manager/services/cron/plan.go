// Package cron starts services at the times of their schedules. The leader runs it.
//
// A run is one log entry that starts the service and records the time of the schedule. It names the
// version of the service that was read, so that a time has one run, whichever manager leads. After an outage
// only the last missed time has one.
package cron

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxAhead is how far in the future the last run may be because the clock was set back. If it is
// more, the clock was wrong then, and the schedule begins anew.
const maxAhead = 24 * time.Hour

// maxSkips is the number of skipped times that a service keeps.
const maxSkips = 10

// noLeader is the reason for a time that has passed unnoticed.
const noLeader = "the swarm had no leader in time"

// Plan returns the writes that start services, and the time of the next run. memo skips services
// without changes and may be nil.
func Plan(now time.Time, v store.View, memo *reconcile.Memo) (todo reconcile.Todo, wakeAt time.Time) {
	memo.Begin(v)
	p := &planner{now: now, v: v}
	wakeAt = memo.Services(now, v, &p.todo, p.service)
	return p.todo, wakeAt
}

type planner struct {
	now  time.Time
	v    store.View
	todo reconcile.Todo
}

// service plans one service and returns the time of its next run.
func (p *planner) service(svc *cluster.Service, tasks []*cluster.Task) time.Time {
	s := slot.ZonedScheduleOf(svc)
	if s != nil && s.Cronjob {
		if program := slot.Running(p.v.Services(), slot.CronjobProgram); program != nil {
			p.suspend(svc, slot.ZoneOf(program))
			return p.now.Add(time.Minute) // that program may be removed
		}
	}
	if s == nil || s.Paused || p.v.Cluster().InDrill() {
		p.suspend(svc, svc.CronjobZone)
		return time.Time{}
	}
	times, err := s.Parse()
	if err != nil {
		return time.Time{} // the labels of swarm-cronjob are not validated when a service is written
	}
	state := svc.Scheduled
	if state == nil || state.Times != s.Times || state.Since.Sub(p.now) > maxAhead {
		c := *svc
		c.Scheduled = &cluster.Scheduled{Times: s.Times, Since: p.now.UTC()}
		p.todo.Add(store.Services.Update(&c))
		return times.Next(p.now)
	}
	due, next := last(times, state.Since, s.Late, p.now)
	if due.IsZero() {
		return next
	}
	c, nextState := *svc, *state
	c.Scheduled, nextState.Since = &nextState, due.UTC()
	skip := func(at time.Time, reason string) {
		skips := nextState.Skips[max(0, len(nextState.Skips)-maxSkips+1):]
		nextState.Skips = append(slices.Clip(skips), cluster.Skip{At: at.UTC(), Reason: reason})
	}
	if first := times.Next(state.Since); first.Before(due) {
		reason := noLeader
		if times.Next(first).Before(due) {
			reason += ", nor for the later times before " + due.UTC().Format(time.RFC3339)
		}
		skip(first, reason)
	}
	switch {
	case p.now.Sub(due) > s.Late:
		skip(due, noLeader)
	case s.Overlap == labels.OverlapForbid && running(svc, tasks):
		nextState.Skipped = due.UTC()
		skip(due, "the last run had not ended")
	default:
		if began, reason := p.abandoned(svc, s, tasks); reason != "" {
			skip(began, reason)
		}
		start(&c, s, p.now)
	}
	p.todo.Add(store.Services.Update(&c))
	return next
}

// abandoned returns the start of the current run and a reason if the next run takes its place before it has ended. It
// would otherwise leave no trace.
func (p *planner) abandoned(svc *cluster.Service, s *slot.Schedule, tasks []*cluster.Task) (began time.Time, reason string) {
	if !cluster.Job(svc.Spec) && !slot.RunsByForce(svc) { // the schedule only restarts the service
		return began, ""
	}
	runs := slot.Runs(svc, tasks, p.v)
	if len(runs) == 0 || !runs[0].Current {
		return began, ""
	}
	switch r := runs[0]; {
	// A pending run is lost if it has no task yet, or if runs may not overlap.
	case r.State == swarm.TaskStatePending && (r.Task == "" || !s.Overlaps()):
		return r.Started, r.Err
	case s.Overlap == labels.OverlapReplace && running(svc, tasks):
		return r.Started, "the next run replaced it before it had ended"
	}
	return began, ""
}

// suspend forgets the times of a service that skep does not start now, and records the time zone of swarm-cronjob.
func (p *planner) suspend(svc *cluster.Service, zone string) {
	if svc.Scheduled != nil || svc.CronjobZone != zone {
		c := *svc
		c.Scheduled, c.CronjobZone = nil, zone
		p.todo.Add(store.Services.Update(&c))
	}
}

// last returns the last time of the schedule after lastDue that is not after now, or zero, and the first one after now.
// late is Schedule.Late; it only shortens the search.
func last(times *cronspec.Schedule, lastDue time.Time, late time.Duration, now time.Time) (due, next time.Time) {
	start := now.Add(-late)
	if lastDue.Before(start) && !times.Next(start).After(now) { // a later time is due, so skip the possibly many before start
		lastDue = start
	}
	for next = times.Next(lastDue); !next.IsZero() && !next.After(now); next = times.Next(next) {
		due = next
	}
	return due, next
}

// running reports whether the last run of a service has not ended.
func running(svc *cluster.Service, tasks []*cluster.Task) bool {
	return slices.ContainsFunc(tasks, func(t *cluster.Task) bool {
		return t.Iteration == svc.JobIteration && t.Desired <= cluster.StateRunning && !t.Seen().Status.State.Terminal()
	})
}

// start starts a service. For a job that is its next run. Other services get new tasks by a new spec, as
// from `service update --force --replicas`.
func start(c *cluster.Service, s *slot.Schedule, now time.Time) {
	if cluster.Job(c.Spec) {
		c.Run(now)
		return
	}
	spec := *c.Spec
	spec.TaskTemplate.ForceUpdate++
	if r := spec.Mode.Replicated; r != nil {
		n := s.Replicas
		if n == 0 && r.Replicas != nil {
			n = *r.Replicas
		}
		n = max(n, 1)
		clone := *r
		clone.Replicas = &n
		spec.Mode.Replicated = &clone
	}
	c.Spec, c.Update = &spec, nil
}
