package backup

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// DropRuns returns the writes that drop the unfinished runs of schedules from a restored state. A drill would repeat them
// on its own nodes.
func DropRuns(v store.View) (changes []store.Change) {
	for _, old := range v.Services() {
		tasks := v.TasksOf(old.ID)
		completed := func(t *cluster.Task) bool {
			return t.Iteration == old.JobIteration && t.Status.State == cluster.StateComplete
		}
		unfinished := func(t *cluster.Task) bool { return t.Desired <= cluster.StateComplete && !t.Status.State.Terminal() }
		if slot.ScheduleOf(old) == nil || slices.ContainsFunc(tasks, completed) && !slices.ContainsFunc(tasks, unfinished) {
			continue
		}
		s := *old
		switch r := old.Spec.Mode.Replicated; {
		case cluster.Job(old.Spec):
			s.JobIteration = 0 // as before its first run
		case slot.RunsByForce(old) && r != nil:
			spec, replicated := *old.Spec, *r
			replicated.Replicas = new(uint64(0))
			spec.Mode.Replicated, s.Spec = &replicated, &spec
		default:
			continue
		}
		for _, t := range tasks {
			changes = append(changes, store.DeleteTask(t))
		}
		changes = append(changes, store.Services.Update(&s))
	}
	return changes
}

// EndDrill returns the writes that replace the tasks of a drill, which were started without a way out of the swarm.
func EndDrill(v store.View, now time.Time) (changes []store.Change) {
	for _, old := range v.Services() {
		endsByItself := cluster.Job(old.Spec) || slot.ScheduleOf(old) != nil
		if endsByItself || old == v.Gateway() || !slices.ContainsFunc(v.TasksOf(old.ID), (*cluster.Task).Active) {
			continue
		}

		s, spec := *old, *old.Spec
		spec.TaskTemplate.ForceUpdate++
		slot.Release(&s, &spec, old.RegistryAuth, now)
		s.Hook = old.Hook // this is no new version, so no hook is due
		changes = append(changes, store.Services.Update(&s))
	}

	return changes
}
