package rollout

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
)

// trial is how long a task without a health check must run before its version counts as one that starts.
const trial = 2 * time.Second

// onTrial reports whether new tasks without a health check run, but none has done so for long enough.
func (r *rollout) onTrial() bool {
	if slot.IsSite(r.v, r.svc) && slot.Checked(r.v, r.svc) { // the readiness check has shown that it starts
		return false
	}

	if c := r.svc.Spec.TaskTemplate.ContainerSpec; c == nil || r.svc.Scheduled != nil || cluster.IsGateway(r.svc.Spec) ||
		c.Healthcheck != nil && len(c.Healthcheck.Test) > 1 {
		return false
	}
	var end time.Time
	for _, pl := range r.places {
		for _, t := range pl.Tasks {
			if t.Status.State != cluster.StateRunning || r.outdated.Has(t) {
				continue
			}
			at := reconcile.After(t.Status.At, min(trial, r.cfg.Monitor), r.now)
			if !at.After(r.now) {
				return false
			}
			end = reconcile.Sooner(end, at)
		}
	}
	r.wakeAt = reconcile.Sooner(r.wakeAt, end)
	return !end.IsZero()
}

// spare returns how many serving places may be replaced now. During the trial, half of the places keep their old task.
func (r *rollout) spare(dirty []outdatedPlace) (n int) {
	for _, d := range dirty {
		if d.serves {
			n++
		}
	}
	switch {
	case !r.unproven():
		return n
	case r.cfg.Order == swarm.UpdateOrderStartFirst: // the first old tasks still run beside their successors
		return 0
	}
	return n - (len(r.places)+1)/2
}

// awaitsImages reports whether an old task serves until its successor has its images; see slot.Standby.
func (r *rollout) awaitsImages(t *cluster.Task) bool {
	old := r.v.SpecOf(t.ServiceID, t.SpecVersion)
	return t.Serves() && old != nil && !slices.Equal(images(old.Spec), images(r.svc.Spec))
}

func images(spec *swarm.ServiceSpec) []string {
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		return append(cluster.MountedImages(c.Mounts), c.Image)
	}
	return nil
}

// takesOver reports whether the old task must now stop for a task on standby: that task is prepared, or it gets no node
// or address. It may then need something that only a stop releases, such as a fixed address or a cluster volume.
func (r *rollout) takesOver(t *cluster.Task) bool {
	if t.Status.State >= cluster.StateAssigned {
		return t.Status.State == cluster.StateReady && (t.NotBefore.IsZero() || r.passed(t.CreatedAt, t.NotBefore.Sub(t.CreatedAt)))
	}
	// Another task may be about to make room, or to show that the images are missing.
	undecided := func(o *cluster.Task) bool {
		return o.SpecVersion == t.SpecVersion && (o.Desired == slot.Standby && o.MayBeAlive() || o.Status.State == cluster.StateRejected)
	}
	return t.Status.Err != "" && r.svc.Updating() && r.passed(t.CreatedAt, slot.RoomTimeout) &&
		!slices.ContainsFunc(r.v.TasksOf(t.ServiceID), undecided)
}

// passed reports whether a period is over, and otherwise schedules a check for its end.
func (r *rollout) passed(from time.Time, period time.Duration) bool {
	end := reconcile.After(from, period, r.now)
	if end.After(r.now) {
		r.wakeAt = reconcile.Sooner(r.wakeAt, end)
	}
	return !end.After(r.now)
}
