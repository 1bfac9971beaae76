package slot

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The functions below change a copy of a service, which the caller writes to the store.

// Create starts a new service: the first run of a job, or the command before the first task.
func Create(s *cluster.Service, now time.Time) {
	if ScheduleIn(s.Spec) == nil {
		s.Run(now)
	}
	if hookedOnCreate(s.Spec) {
		s.Hook = &cluster.Hook{Initial: true, Next: s.Spec, NextAuth: s.RegistryAuth, Since: now.UTC()}
	}
}

// hookedOnCreate reports whether the command before updates also runs before the first task. In a stack it does by
// default, since the first deploy has a new database to migrate.
func hookedOnCreate(spec *swarm.ServiceSpec) bool {
	byDefault := spec.Labels[labels.HookOnCreate] == "" && spec.Labels[cluster.LabelStack] != "" && !cluster.Job(spec) && ScheduleIn(spec) == nil
	return spec.Labels[labels.HookPre] != "" && (byDefault || labels.Parse(spec.Labels).HookOnCreate)
}

// Update gives a service a new spec. If the spec replaces the tasks and has a command to run before that, the spec
// waits in the service's Hook, and only its number of replicas applies at once.
func Update(s *cluster.Service, spec *swarm.ServiceSpec, auth string, now time.Time) {
	spec = keepRun(s, spec)
	initial := s.Hook.BeforeFirstTask()
	if initial { // no task has had the old spec, so there is nothing to update or to roll back to
		if s.Spec, s.RegistryAuth = spec, auth; !hookedOnCreate(spec) {
			s.Hook = nil
			return
		}
	} else if spec.Labels[labels.HookPre] == "" || !hooked(s, spec) {
		Release(s, spec, auth, now)
		return
	}
	next := cluster.Hook{Initial: initial, Next: spec, NextAuth: auth, Since: now.UTC()}
	if h := s.Hook; h != nil {
		// Remember a post-update command of the earlier update that has not started yet.
		next.PostDue = h.PostDue || !h.Before() && h.Job == ""
	}
	if h := s.Hook; h.Before() && h.Failure == "" && compareSpecs(spec, h.Next) != specDifferent && spec.Labels[labels.HookPre] == h.Next.Labels[labels.HookPre] {
		next.Since, next.Job = h.Since, h.Job // the command that runs is still the right one
	}
	current := *s.Spec
	current.Mode = spec.Mode
	s.Spec, s.Hook = &current, &next
}

// Release gives a service a new spec without running a command before.
func Release(s *cluster.Service, spec *swarm.ServiceSpec, auth string, now time.Time) {
	switch h := s.Hook; {
	case spec.Labels[labels.HookPost] == "":
		s.Hook = nil
	// The post-update command is due after new tasks, and again if it has failed.
	case hooked(s, spec), h != nil && !h.Before() && h.Failure != "":
		s.Hook = &cluster.Hook{Since: now.UTC()}
	case h.Before():
		s.Hook = h.Cancel()
	}
	noteLiveVersion(s, spec)
	if joinsUpdate(s, spec) {
		s.Spec, s.RegistryAuth = spec, auth
		return
	}
	if s.Previous == nil || !onlyStartsRun(s, spec) {
		s.Previous, s.PreviousAuth = pinned(s, spec), s.RegistryAuth
	}
	s.Spec, s.RegistryAuth, s.Update = spec, auth, nil
	wakeForUpdate(s, now)
}

// onlyStartsRun reports whether a spec starts a run of a job or a scheduled service, and changes nothing else. Like a
// scheduled run, that keeps the target of a rollback.
func onlyStartsRun(s *cluster.Service, spec *swarm.ServiceSpec) bool {
	if !cluster.Job(s.Spec) && ScheduleOf(s) == nil || spec.TaskTemplate.ForceUpdate <= s.Spec.TaskTemplate.ForceUpdate {
		return false
	}
	rest := *spec
	rest.TaskTemplate.ForceUpdate = s.Spec.TaskTemplate.ForceUpdate
	if noReplicas(s.Spec) { // a run needs a replica
		rest.Mode = s.Spec.Mode
	}
	x, errX := json.Marshal(rest)
	y, errY := json.Marshal(s.Spec)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// joinsUpdate reports whether a spec that replaces no task arrives during an update that may still be rolled back, or
// whose tasks must pass the readiness check. As an update of its own, it would make the unproven spec the target of that
// rollback, and end the check.
func joinsUpdate(s *cluster.Service, spec *swarm.ServiceSpec) bool {
	if s.Update == nil || s.Update.State != swarm.UpdateStateUpdating || s.Previous == nil {
		return false
	}

	rollsBack := FailureAction(s, s.Spec) == swarm.UpdateFailureActionRollback && FailureAction(s, spec) == swarm.UpdateFailureActionRollback
	unproven := rollsBack || s.LiveVersion != ""

	return unproven && compareSpecs(spec, s.Spec) == specSame && compareSpecs(s.Spec, s.Previous) != specSame
}

// pinned returns the spec to which a rollback from next returns. If next has a followed image, a tag without a digest
// would lead to that same image, so it gets the digest that it had before.
func pinned(s *cluster.Service, next *swarm.ServiceSpec) *swarm.ServiceSpec {
	f, c := s.Followed, s.Spec.TaskTemplate.ContainerSpec
	if f == nil || f.Base == "" || c == nil || DigestOf(s.Spec) != "" || DigestOf(next) != f.Digest {
		return s.Spec
	}
	spec, container := *s.Spec, *c
	container.Image += "@" + f.Base
	spec.TaskTemplate.ContainerSpec = &container
	return &spec
}

// hooked reports whether a new spec replaces the tasks, so that pre- and post-update commands run if it has any. Jobs
// and scheduled services run none, since they get new tasks with each run.
func hooked(s *cluster.Service, spec *swarm.ServiceSpec) bool {
	return !cluster.Job(spec) && ScheduleIn(spec) == nil && compareSpecs(spec, s.Spec) == specDifferent
}

// RollBack makes the previous spec the current one, after a failed update.
func RollBack(s *cluster.Service, message string, now time.Time) {
	s.Spec, s.Previous = WithScale(s.Previous, s.Spec), nil
	s.RegistryAuth, s.PreviousAuth = s.PreviousAuth, ""
	s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: &now, Message: message}
	if !s.Hook.Before() {
		s.Hook = nil
		return
	}
	waiting := *s.Hook
	waiting.PostDue, s.Hook = false, &waiting
}

// Resume continues an update or a rollback that is paused, and otherwise does nothing. The specs stay as they are.
func Resume(s *cluster.Service, now time.Time) {
	if s.Update == nil {
		return
	}

	now = now.UTC()
	switch s.Update.State {
	case swarm.UpdateStatePaused:
		s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &now, Message: "update in progress"}
	case swarm.UpdateStateRollbackPaused:
		s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: &now, Message: "rollback resumed"}
	default:
		return
	}
	s.ResumedAt = now
}

// WithScale returns spec with the number of replicas of current, if both have the label skep.scale.
func WithScale(spec, current *swarm.ServiceSpec) *swarm.ServiceSpec {
	if spec.Labels[labels.Scale] == "" || current.Labels[labels.Scale] == "" || current.Mode.Replicated == nil {
		return spec
	}
	c := *spec
	c.Mode = current.Mode
	return &c
}

// UpToDate reports whether none of the tasks that should run has an earlier spec.
func (o Outdated) UpToDate(tasks []*cluster.Task) bool {
	return !slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return t.Desired <= cluster.StateRunning && o.Has(t) })
}

// FailureAction returns what happens if an update of a service to spec fails. An update to a followed image is rolled
// back if the labels for following ask for that, or if it has skep.follow and no action. Otherwise the spec decides, but a rollback becomes a pause if the
// spec's author is marked as revoked.
func FailureAction(s *cluster.Service, spec *swarm.ServiceSpec) swarm.FailureAction {
	f := FollowOf(s, spec)
	followed := f != nil && s.Followed != nil && s.Followed.Used && DigestOf(spec) == s.Followed.Digest
	unchosen := spec.UpdateConfig == nil || spec.UpdateConfig.FailureAction == ""
	if followed && (f.Rollback || spec.Labels[labels.Follow] != "" && unchosen) {
		return swarm.UpdateFailureActionRollback
	}
	action := UpdateOf(spec.UpdateConfig).FailureAction
	if action == swarm.UpdateFailureActionRollback {
		if a := cluster.AuthorOf(spec.Labels); a != nil && a.Revoked {
			return swarm.UpdateFailureActionPause
		}
	}
	return action
}

// HookJobs returns the jobs that run or ran hooks of a service.
func HookJobs(services []*cluster.Service, s *cluster.Service) (jobs []*cluster.Service) {
	for _, job := range services {
		if job.HookOf != nil && job.HookOf.Service == s.ID && !job.OneOff() {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// KeepRollbackTarget gives s, the updated copy of old, the previous spec of old if the spec of old never worked.
func KeepRollbackTarget(s, old *cluster.Service, v tasksView, now time.Time) {
	if old.Previous == nil || s.Previous == old.Previous || cluster.Job(old.Spec) || ScheduleOf(old) != nil ||
		compareSpecs(old.Spec, old.Previous) == specSame {
		return
	}
	tasks := v.TasksOf(old.ID)
	if u := old.Update; u != nil && u.State != swarm.UpdateStateUpdating && u.State != swarm.UpdateStatePaused || len(tasks) == 0 {
		return
	}
	current := slices.DeleteFunc(slices.Clone(tasks), NewOutdated(old, v).Has)
	failed := slices.ContainsFunc(current, (*cluster.Task).EndedByItself)
	// After a failure, a task that serves may only be between two crashes.
	works := func(t *cluster.Task) bool { return t.Serves() && (!failed || now.Sub(t.Status.At) > time.Minute) }
	if !slices.ContainsFunc(current, works) {
		s.Previous, s.PreviousAuth = old.Previous, old.PreviousAuth
	}
}

type tasksView interface {
	view
	TasksOf(serviceID string) []*cluster.Task
}
