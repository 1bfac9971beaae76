package control

import (
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// foreignWarnings says what skep does with a service's labels for programs that run schedules or update images.
func foreignWarnings(v store.View, spec *swarm.ServiceSpec) (all []string) {
	// leftTo reports whether program runs as a service. If so, it adds a warning that skep leaves the work to it.
	leftTo := func(program, what string) bool {
		other := slot.Running(v.Services(), program)
		if other != nil {
			all = append(all, fmt.Sprintf("%s runs as the service %s, so skep leaves the %s of %s to it", program, other.Spec.Name, what, spec.Name))
		}
		return other != nil
	}
	if s := slot.ScheduleIn(spec); s != nil && s.Cronjob && !leftTo(slot.CronjobProgram, "schedule") {
		old := v.ServiceByName(spec.Name)
		if _, err := s.Parse(); err != nil {
			all = append(all, fmt.Sprintf("%s is never started: the label swarm.cronjob.schedule: %v", spec.Name, err))
		} else if !s.HasZone() && !strings.HasPrefix(s.Times, "@every") && (old == nil || old.CronjobZone == "") {
			all = append(all, fmt.Sprintf("skep runs the schedule of %s in place of swarm-cronjob, in UTC; "+
				"for another time zone begin it with CRON_TZ=ZONE", spec.Name))
		}
	}
	if c := spec.TaskTemplate.ContainerSpec; c != nil && slot.ScheduleIn(spec) == nil {
		if _, ok := labels.ParseCronjob(c.Labels); ok && c.Labels[labels.Schedule] == "" {
			all = append(all, fmt.Sprintf("%s does not run on its schedule, because the labels swarm.cronjob.… are on its containers: "+
				"move them from labels to deploy.labels (--label instead of --container-label)", spec.Name))
		}
	}
	f, err := slot.ParseFollow(spec, labels.Parse(spec.Labels))
	switch {
	case err != nil:
		all = append(all, fmt.Sprintf("skep does not follow the image of %s, because of %v", spec.Name, err))
	case f == nil || f.Program == "" || leftTo(f.Program, "image updates"):
	case cluster.Job(spec) && slot.ScheduleIn(spec) == nil && !f.Jobs: // such a job is not updated
	case len(f.Ignored) > 0:
		all = append(all, fmt.Sprintf("skep follows the image of %s in place of %s; these labels have no effect: %s", spec.Name, f.Program, strings.Join(f.Ignored, ", ")))
	default:
		all = append(all, fmt.Sprintf("skep follows the image of %s in place of %s", spec.Name, f.Program))
	}
	return all
}
