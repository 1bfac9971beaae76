package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestAResumedUpdateTriesTheFailedReplicaBeforeItStopsAnother(t *testing.T) {
	for _, order := range []swarm.UpdateOrder{swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst} {
		for _, part := range []string{"reject", "crash 1s"} {
			simulate(t, 3, func(s *Swarm, _ []string) {
				web := updated(s, 3, &swarm.UpdateConfig{Parallelism: 1, Order: order, Monitor: 5 * time.Second})
				paused := func(v store.View) bool { return updateState(v, web) == swarm.UpdateStatePaused }
				oldTasks := func() int {
					v := s.View()
					return len(slices.DeleteFunc(slices.Clone(v.TasksOf(web)), func(t *cluster.Task) bool {
						return t.SpecVersion == v.Service(web).SpecVersion || !t.Status.Serving
					}))
				}

				s.Update(web, func(spec *swarm.ServiceSpec) {
					image(part)(spec)
					spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
				})
				s.Until(time.Minute, "paused", paused)
				s.Stays(5*time.Minute, "paused", paused)
				before, reason := oldTasks(), s.View().Service(web).Update.Message

				s.change(web, func(svc *cluster.Service) { slot.Resume(svc, time.Now()) })
				s.Until(time.Minute, "paused again", paused)

				if again := s.View().Service(web).Update.Message; again == reason || oldTasks() != before {
					t.Errorf("%s, %s: %d of %d old tasks are left after %q", order, part, oldTasks(), before, again)
				}
			})
		}
	}
}
