package backup

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestADrillDoesNotRepeatUnfinishedRunsOfSchedules(t *testing.T) {
	const schedule = labels.Schedule + "=0 3 * * *"
	for name, c := range map[string]struct {
		label   string
		state   cluster.State
		dropped bool
	}{
		"an unfinished run":  {schedule, cluster.StateRunning, true},
		"a complete run":     {schedule, cluster.StateComplete, false},
		"without a schedule": {"a=b", cluster.StateRunning, false},
	} {
		s := volumetest.New(t, "a")
		s.AddService("mail", 1, nil, c.label)
		editService(s, "mail", func(spec *swarm.ServiceSpec) {
			spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		})
		s.Start("mail", 1, "a", c.state)
		if changes := DropRuns(s.View()); len(changes) > 0 {
			s.Write(changes...)
		}
		tasks, replicas := len(s.View().TasksOf("mail")), *s.View().Service("mail").Spec.Mode.Replicated.Replicas
		if (tasks == 0) != c.dropped || (replicas == 0) != c.dropped {
			t.Errorf("%s: %d tasks and %d replicas are left", name, tasks, replicas)
		}
	}
}
