package revisions

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/services/rollout"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// serviceStatus is what the leader has seen of a service since a revision has written it.
type serviceStatus struct {
	// serves means that all its tasks run, and ready that they have done so for long enough.
	serves, ready bool
	// started, healthy and completed are the conditions of depends_on.
	started, healthy, completed bool
	// awaitsCheck means that it has a health check, which its tasks have yet to pass.
	awaitsCheck bool
	// migrates means that its job or its hook has not ended, and busy that this or a move of its data is in progress.
	migrates, busy bool
	// failure is nil unless it will not run.
	failure *cluster.Failure
	// why says why it does not serve. It is empty until the revision is overdue.
	why string
}

// satisfies reports whether the service meets the condition of a dependency on it.
func (s serviceStatus) satisfies(a compose.After) bool {
	if a.Completed {
		return s.completed
	}

	return s.healthy || !a.Healthy && s.started
}

// observer follows the services of one revision. A new leader starts each wait again.
type observer struct {
	ctx     context.Context
	v       store.View
	tracker *readiness.Tracker
	// overdue means that the revision may fail for its time, and then needs serviceStatus.why.
	overdue bool
}

func newObserver(ctx context.Context) *observer {
	o := &observer{ctx: ctx}
	o.tracker = readiness.NewTracker(func(_ context.Context, s swarm.Service, present bool) ([]swarm.Task, error) {
		return control.ShowTasks(o.v, s.ID, present), nil
	})

	return o
}

// observe returns the status of the services that a revision has written or does not change. content may be nil.
func (o *observer) observe(v store.View, r *cluster.Revision, content *revision.Content) map[string]serviceStatus {
	o.v = v

	all := map[string]serviceStatus{}
	for _, name := range wanted(r, content) {
		if s := serviceOf(v, r, name); s != nil && !unwritten(r, name) {
			all[name] = o.statusOf(r, s)
		}
	}

	return all
}

func (o *observer) statusOf(r *cluster.Revision, stored *cluster.Service) serviceStatus {
	name, tracker := stored.Spec.Name, o.tracker
	s, hookOutput := o.show(r, stored)
	st := tracker.Observe(s, o.presentTasks(stored))

	// A site is checked and watched, and a health check has shown that a task works. Neither needs to be observed for the
	// time of the update's monitor, unless the files set that.
	checked := hasHealthCheck(stored.Spec) || o.v.Gateway() != nil && o.v.Routes()[s.ID] != nil
	monitored := stored.Spec.UpdateConfig != nil && stored.Spec.UpdateConfig.Monitor > 0
	if checked && !monitored && st.Failures == 0 {
		st.Probation = 0
	}
	tracker.Record(name, st)

	_, changed := r.Order.Before[name]
	replaced := slot.NewOutdated(stored, o.v).UpToDate(o.v.TasksOf(s.ID)) || !changed || !stored.Updating()
	isNew := tracker.Was[name] == nil
	// A new service that has crashed counts as started. It may need its dependent, as a proxy needs the name of its upstream.
	crashed := isNew && !st.Job && st.FailedTask != nil && st.FailedTask.Status.State == swarm.TaskStateFailed
	hookRuns := stored.Hook != nil && stored.Hook.Failure == ""

	status := serviceStatus{
		serves:    st.Serves(),
		ready:     tracker.Ready(name, changed && !checked && !st.Job) && replaced && !(hookRuns && changed),
		started:   st.Wanted > 0 && (st.Started >= st.Wanted || crashed),
		healthy:   tracker.Ready(name, changed && !hasHealthCheck(stored.Spec)), // without a check, it must keep running for a while
		completed: st.Serves() && st.Wanted > 0,                                 // Serves is also true if no task is wanted
		migrates:  st.Job && !st.Serves() || stored.Hook.Before(),
		busy:      hookRuns || st.Job && st.Started > st.Serving || st.Reason == statustext.AwaitsMove,
	}

	// The health check of an image shows only in a task that has started and does not serve.
	checkedByImage := st.Started > st.Serving && o.v.Routes()[s.ID] == nil
	status.awaitsCheck = !st.Job && st.Wanted > 0 && !st.Serves() && (hasHealthCheck(stored.Spec) || checkedByImage)

	if tracker.GivesUp(o.ctx, s) {
		status.failure = new(o.explain(s, stored, hookOutput))
	}
	if o.overdue && !status.serves {
		status.why = o.explain(s, stored, hookOutput).Detail
	}

	return status
}

// presentTasks returns the tasks that have the spec of a service. It skips those that had ended before a task of another
// spec took their slot, which an undo would otherwise take for its own.
func (o *observer) presentTasks(s *cluster.Service) []swarm.Task {
	outdated := slot.NewOutdated(s, o.v)
	replaced := map[cluster.SlotKey]time.Time{}
	for _, pl := range slot.Places(o.v.TasksOf(s.ID)) {
		for _, t := range pl.Tasks {
			if outdated.Has(t) {
				replaced[pl.Key] = t.CreatedAt
			}
		}
	}

	return slices.DeleteFunc(control.ShowTasks(o.v, s.ID, true), func(shown swarm.Task) bool {
		t := o.v.Task(shown.ID)
		return t.Status.State.Terminal() && t.Status.At.Before(replaced[t.Key()])
	})
}

// show returns a service as the tracker needs it, and what its hook has printed. It tells the tracker what the service
// had before the revision.
func (o *observer) show(r *cluster.Revision, stored *cluster.Service) (s swarm.Service, hookOutput string) {
	s = control.ShowService(o.v, stored)
	began := r.Entered(cluster.Waiting)

	was := &swarm.Service{Meta: swarm.Meta{UpdatedAt: began}}
	if s.UpdateStatus != nil {
		u := *s.UpdateStatus
		u.Message, hookOutput, _ = strings.Cut(u.Message, "\n")
		s.UpdateStatus = &u

		if u.StartedAt != nil && !u.StartedAt.After(began) {
			was.UpdateStatus = &u
		}
	}

	if !r.Order.Before[s.Spec.Name].New {
		o.tracker.Was[s.Spec.Name] = was
	}

	return s, hookOutput
}

// explain returns the failure of a service that does not serve. Output has what its health check or hook printed.
func (o *observer) explain(s swarm.Service, stored *cluster.Service, hookOutput string) cluster.Failure {
	text, task := o.tracker.Explain(o.ctx, s)
	st := o.tracker.State[s.Spec.Name]

	f := cluster.Failure{Code: cluster.FailedStart, Service: s.Spec.Name}
	detail, checkOutput, _ := strings.Cut(text, statustext.LastCheck)
	f.Detail = detail
	if task != nil {
		f.TaskID = task.ID
	}

	unchecked := slices.IndexFunc(o.v.TasksOf(stored.ID), func(t *cluster.Task) bool { return t.CheckFailure != "" && t.Active() })
	overdue := slices.IndexFunc(o.v.TasksOf(stored.ID), func(t *cluster.Task) bool {
		return t.Active() && !t.Serves() && time.Since(t.CreatedAt) >= rollout.ProgressDeadline
	})

	switch {
	case st.Job, st.Reason.AtHook():
		f.Code = cluster.FailedMigration
	case unchecked >= 0:
		t := o.v.TasksOf(stored.ID)[unchecked]
		f.Code, f.TaskID, f.Detail = cluster.FailedCheck, t.ID, "service "+s.Spec.Name+": "+t.CheckFailure
	case st.Reason == statustext.CheckFailed:
		f.Code = cluster.FailedCheck
	case task == nil && overdue >= 0:
		t := o.v.TasksOf(stored.ID)[overdue]
		f.Code, f.TaskID = cluster.FailedTimeout, t.ID
		f.Detail = fmt.Sprintf("service %s does not serve within %.0f minutes: its new task does not become ready",
			s.Spec.Name, rollout.ProgressDeadline.Minutes())
	case task == nil:
	case task.Status.State == swarm.TaskStateRejected && revision.IsRegistryOutage(task.Status.Err):
		f.Code = cluster.FailedUnreachable
	case task.Status.State == swarm.TaskStateComplete:
		f.Detail += "\nIf it is meant to end, give it the line restart: \"no\" in the Compose file."
	}

	// The advice of a task that waits for its data is right only while it waits.
	if task != nil && statustext.ReasonOfTask(task.Status.Err) == statustext.TaskWaits {
		f.Detail, checkOutput = "service "+s.Spec.Name+" does not serve: a task waits for its data", task.Status.Err
	}

	f.Output = outputLines(checkOutput + "\n" + hookOutput)

	return f
}

// outputLines returns quoted output as for cluster.Failure.Output: without the marks and without empty lines.
func outputLines(quoted string) (output string) {
	for line := range strings.Lines(quoted) {
		if line != "\n" {
			output += strings.TrimSuffix(strings.TrimPrefix(line, "  | "), "\n") + "\n"
		}
	}

	return output
}

// crashes describes, for at most ten services, the last task that has failed since a revision began.
func (o *observer) crashes(r *cluster.Revision) (lines []string) {
	const most = 10

	for _, name := range slices.Sorted(maps.Keys(r.Order.Before)) {
		stored := o.v.ServiceByName(name)
		if stored == nil || o.tracker.State[name].Failures == 0 || len(lines) == most {
			continue
		}

		if t := o.tracker.LastFailed(o.ctx, control.ShowService(o.v, stored)); t != nil {
			reason, _, _ := strings.Cut(readiness.Reason(*t), statustext.LastCheck)
			lines = append(lines, "a task failed on the way: "+readiness.TaskLine(name, *t, "has ended: "+reason))
		}
	}

	return lines
}

func hasHealthCheck(spec *swarm.ServiceSpec) bool {
	h := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Healthcheck
	return h != nil && len(h.Test) > 0 && h.Test[0] != "NONE"
}
