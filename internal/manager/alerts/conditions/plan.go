// Package conditions reports the services whose replicas, update, schedule, followed image, hook, scaling, data or backups
// fail. Every manager runs it.
//
// It reads only the replicated state, so all managers show the same and a change of the leader loses nothing. A loop
// records in the service what only the leader can know, such as the error of a registry. The exceptions are what
// gateways report, which they repeat to each leader, and the standbys, for which each leader asks.
package conditions

import (
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// patience is how long a task may wait for a node before that is a condition.
const patience = 30 * time.Second

// details has the detail of each condition of one service.
type details map[health.Kind]string

// plan returns the conditions of a service, and when they change if the state does not. Zero means never.
func plan(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (found details, wakeAt time.Time) {
	if s.OneOff() { // its user sees the result
		return nil, wakeAt
	}
	add := func(kind health.Kind, detail string) {
		if detail == "" {
			return
		}
		if found == nil {
			found = details{}
		}
		found[kind] = detail
	}
	detail, wakeAt := schedule(now, v, s, tasks)
	add(health.Schedule, detail)
	if !runsOnSchedule(s) {
		detail, at := replicas(now, v, s, tasks)
		add(health.Replicas, detail)
		wakeAt = reconcile.Sooner(wakeAt, at)
	}
	if found[health.Replicas] == "" { // for a job, that is the same alert
		detail, at := longRun(now, v, s, tasks)
		add(health.Schedule, detail)
		wakeAt = reconcile.Sooner(wakeAt, at)
	}
	add(health.Follow, follow(s))
	failure, expires := hook(now, s)
	add(health.Hook, failure)
	wakeAt = reconcile.Sooner(wakeAt, expires)
	if failure == "" && (s.Followed == nil || s.Followed.Failure == "") { // otherwise that failure explains the failed update better
		detail, at := update(now, v, s, tasks)
		add(health.Update, detail)
		wakeAt = reconcile.Sooner(wakeAt, at)
	}
	if s.Spec.Labels[labels.Scale] != "" {
		add(health.Scale, s.ScaleErr)
	}
	return found, wakeAt
}

// schedule returns what is wrong with the runs of a schedule. A failure lasts until a later run has completed.
func schedule(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (detail string, wakeAt time.Time) {
	times := slot.ScheduleOf(s)
	if times == nil || times.Paused {
		return "", wakeAt
	}
	if times.Cronjob && s.Scheduled == nil && slot.Running(v.Services(), slot.CronjobProgram) == nil {
		if _, err := times.Parse(); err != nil {
			return "it is never started: the label swarm.cronjob.schedule: " + err.Error(), wakeAt
		}
	}
	if times.Cronjob && s.Scheduled == nil {
		wakeAt = now.Add(time.Minute) // swarm-cronjob may be removed, which does not change this service
	}
	if !runsOnSchedule(s) {
		return "", wakeAt
	}
	skip := lastSkip(s)
	for _, r := range slot.Runs(s, tasks, v) {
		switch end := reconcile.After(r.Started, patience, now); {
		// A waiting run is reported after patience, or as soon as a later time of the schedule has been skipped.
		case r.State == swarm.TaskStatePending && (!end.After(now) || skip.At.After(r.Started)):
			return "its scheduled run waits: " + r.Err, wakeAt
		case r.State == swarm.TaskStatePending:
			wakeAt = reconcile.Sooner(wakeAt, end)
		case r.Err != "":
			return "its scheduled run has failed: " + r.Err, wakeAt
		case r.State == swarm.TaskStateComplete && r.Ended.After(skip.At):
			return "", wakeAt
		case r.State == swarm.TaskStateComplete:
			return "a scheduled run was skipped: " + skip.Reason, wakeAt
		}
	}
	if !skip.At.IsZero() {
		return "a scheduled run was skipped: " + skip.Reason, wakeAt
	}
	return "", wakeAt
}

// A run is overdue after overdueFactor times the longest one that completed, plus overdueMargin. If none has, it is
// overdue after firstRunTime.
const (
	overdueFactor = 3
	overdueMargin = 10 * time.Minute
	firstRunTime  = time.Hour
)

// longRun describes a run that takes far longer than usual. A job with a time limit may use all of it.
func longRun(now time.Time, v store.View, s *cluster.Service, tasks []*cluster.Task) (detail string, wakeAt time.Time) {
	if !cluster.Job(s.Spec) && !runsOnSchedule(s) || s.HookOf != nil || s.Options().JobTimeout > 0 {
		return "", wakeAt
	}
	runs := slot.Runs(s, tasks, v)
	limit, longest, usual := firstRunTime, time.Duration(0), "no earlier run completed"
	for _, r := range runs {
		if r.State == swarm.TaskStateComplete {
			longest = max(longest, r.Ended.Sub(r.Started).Round(time.Second), time.Second)
			limit, usual = overdueFactor*longest+overdueMargin, "earlier runs took up to "+longest.String()
		}
	}
	for _, r := range runs {
		switch end := reconcile.After(r.Started, limit, now); {
		case r.State != swarm.TaskStateRunning || r.Err != "" || r.Task == "" || end.IsZero():
		case end.After(now):
			wakeAt = reconcile.Sooner(wakeAt, end)
		default:
			return fmt.Sprintf("it is still running after %v, and %s; --job-timeout sets a time limit", limit, usual), wakeAt
		}
	}
	return "", wakeAt
}

// runsOnSchedule reports whether the tasks of a service are runs of a schedule. Other schedules only restart a service.
func runsOnSchedule(s *cluster.Service) bool {
	return slot.ScheduleOf(s) != nil && (cluster.Job(s.Spec) || slot.RunsByForce(s))
}

// lastSkip returns the last time of the schedule without a run, or the zero Skip.
func lastSkip(s *cluster.Service) cluster.Skip {
	if s.Scheduled == nil || len(s.Scheduled.Skips) == 0 {
		return cluster.Skip{}
	}
	return s.Scheduled.Skips[len(s.Scheduled.Skips)-1]
}

// follow returns why the image of a service cannot be followed or why the update to it has failed, or "".
func follow(s *cluster.Service) string {
	switch {
	case s.FollowErr != "":
		return "its image cannot be followed: " + s.FollowErr
	case s.Followed != nil && s.Followed.Failure != "":
		return "the followed image " + s.Followed.Failure
	}
	return ""
}

// hook returns the failure of the command of the last update, without the lines of its log. A day after a rollback it
// returns none: expires is that time.
func hook(now time.Time, s *cluster.Service) (failure string, expires time.Time) {
	switch {
	case s.Hook != nil:
		failure = s.Hook.Failure
	case statustext.ReasonOfUpdate(s.Update) == statustext.HookFailed:
		failure = s.Update.Message
		if u := s.Update; u.State == swarm.UpdateStateRollbackCompleted && u.StartedAt != nil {
			if expires = reconcile.After(*u.StartedAt, rollbackAge, now); !expires.After(now) {
				return "", time.Time{}
			}
		}
	}
	failure, _, _ = strings.Cut(failure, "\n")
	return failure, expires
}
