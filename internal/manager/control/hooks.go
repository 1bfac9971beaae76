package control

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// checkHooks refuses commands around the updates of a service that has no updates.
func (d *draft) checkHooks() {
	o := d.options()
	switch {
	case o.HookOnCreate && o.HookPre == nil:
		d.add(invalid("the label %s has no effect without %s (--pre-update)", labels.HookOnCreate, labels.HookPre))
	case o.HookPre == nil && o.HookPost == nil:
		if o.HookTimeout > 0 && o.HookPostCopy == nil {
			d.add(invalid("the label %s has no effect without %s (--pre-update) or %s (--post-update)", labels.HookTimeout, labels.HookPre, labels.HookPost))
		}
	case cluster.Job(d.spec) || slot.ScheduleIn(d.spec) != nil:
		d.add(invalid("a job or a service with a schedule cannot have a command before or after updates (%s, %s)", labels.HookPre, labels.HookPost))
	}
}

// firstHookWarnings warns that a new service starts without its pre-update command, unless the label labels.HookOnCreate
// shows that the user has made a choice.
func firstHookWarnings(spec *swarm.ServiceSpec) []string {
	if _, decided := spec.Labels[labels.HookOnCreate]; decided || spec.Labels[labels.HookPre] == "" || spec.Labels[cluster.LabelStack] != "" {
		return nil
	}
	return []string{"service " + spec.Name + ": its pre-update command does not run until the next update. " +
		"To run it before a new service starts, as a migration must, set " + labels.HookOnCreate + "=true"}
}

// showHook describes a service as if its update included the command before or after it.
func showHook(out *swarm.Service, v store.View, s *cluster.Service) {
	h := s.Hook
	if h.Before() && !h.Initial {
		out.Spec, out.PreviousSpec = *slot.WithScale(h.Next, s.Spec), s.Spec
	}
	switch {
	case h.Failure != "":
		out.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, StartedAt: &h.Since, Message: h.Failure}
	case h.Before() || s.Update == nil || s.Update.State == swarm.UpdateStateCompleted:
		out.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &h.Since, Message: statustext.WaitsForHook(h.Name(), unassignedReason(v, h.Job))}
	}
}

// unassignedReason returns why the task of a hook's job has no node, or "".
func unassignedReason(v store.View, job string) string {
	if job == "" {
		return ""
	}
	for _, t := range v.TasksOf(job) {
		if t.Status.State < cluster.StateAssigned {
			return t.Status.Err
		}
	}
	return ""
}

// BehindHooks returns the services whose update waits for a command, with the previous spec that showHook hides.
// An automatic rollback can still restore it.
func (a *Services) BehindHooks(ctx context.Context) ([]swarm.Service, error) {
	return calls.Ask(ctx, a.calls, "services", listServices{BehindHooks: true}, a.list)
}

// waitsForHook reports whether a task does not count as up to date yet. Clients consider an update complete when
// all tasks are. So no task counts until the pre-update command has run, and the first active one does not count until
// the post-update command has.
func waitsForHook(v store.View, s *cluster.Service, t *cluster.Task) bool {
	if s.Hook == nil || s.Hook.Before() {
		return s.Hook != nil
	}
	tasks := v.TasksOf(s.ID)
	first := slices.IndexFunc(tasks, (*cluster.Task).Active)
	return first >= 0 && tasks[first].Key() == t.Key() && t.Status.State == cluster.StateRunning
}
