package sim

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestAMissingImageStopsNoTask(t *testing.T) {
	for _, order := range []swarm.UpdateOrder{swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst} {
		for _, action := range []swarm.FailureAction{"pause", "continue", "rollback"} {
			for _, spec := range []swarm.ServiceSpec{Replicated("replicated", "ok", 2), Global("global", "ok")} {
				t.Run(string(order)+"/"+string(action)+"/"+spec.Name, func(t *testing.T) {
					simulate(t, 2, func(s *Swarm, _ []string) {
						spec.UpdateConfig = &swarm.UpdateConfig{Order: order, FailureAction: action}
						spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 80, PublishMode: "host"}}}
						id := s.Create(spec)
						s.Until(time.Minute, "it runs", func(v store.View) bool { return Settled(v, id, 2) })
						s.Update(id, image("reject"))
						s.Stays(time.Minute, "the old tasks serve", func(v store.View) bool { return Running(v, id) == 2 })
						s.Update(id, image("ok v3"))
						s.Until(time.Minute, "updated", func(v store.View) bool { return allUpToDate(v, id) && Settled(v, id, 2) })
					})
				})
			}
		}
	}
}

func TestAVersionThatCrashesLeavesReplicasAndIsNoRollbackTarget(t *testing.T) {
	for order, replicas := range map[swarm.UpdateOrder]uint64{swarm.UpdateOrderStopFirst: 2, swarm.UpdateOrderStartFirst: 1} {
		simulate(t, 2, func(s *Swarm, _ []string) {
			id := updated(s, replicas, &swarm.UpdateConfig{Parallelism: 1, Order: order})
			for _, version := range []string{"crash 1500ms", "crash 1s"} {
				s.Update(id, image(version))
				s.Stays(time.Minute, "an old task serves", func(v store.View) bool { return Running(v, id) > 0 })
			}
			if got := s.View().Service(id).Previous.TaskTemplate.ContainerSpec.Image; got != "ok" {
				t.Errorf("a rollback would return to %q", got)
			}
		})
	}
}

func TestACrashLoopStaysInAShortHistory(t *testing.T) {
	simulate(t, 1, func(s *Swarm, _ []string) {
		c := *s.View().Cluster()
		c.Spec = &swarm.Spec{Orchestration: swarm.OrchestrationConfig{TaskHistoryRetentionLimit: new(int64(0))}}
		s.Must(store.PutCluster(&c))
		id := s.Create(Replicated("web", "crash 1s", 1))
		time.Sleep(time.Minute)
		s.Until(time.Minute, "the last failures stay", func(v store.View) bool { return taskCount(v, id) == slot.CrashLoop+1 })
	})
}

func TestARunFailsAtItsTimeLimit(t *testing.T) {
	for _, spec := range []swarm.ServiceSpec{Job("hangs", "ok", 3, 1), Job("retries", "crash 1s", 1, 1), GlobalJob("global", "ok")} {
		simulate(t, 2, func(s *Swarm, _ []string) {
			spec.Labels = map[string]string{labels.JobTimeout: "1m"}
			id := s.Create(spec)
			failed := func(v store.View) bool {
				r := slot.Runs(v.Service(id), v.TasksOf(id), v)[0]
				return r.State == swarm.TaskStateFailed && r.Err == "it has not ended within 1m0s" && activeTasks(v, id) == 0
			}
			s.Stays(59*time.Second, "it runs", func(v store.View) bool { return !failed(v) })
			s.Until(5*time.Second, "it fails", failed)
			s.Stays(time.Minute, "it is not repeated", failed)
		})
	}
}
