package rollout

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestALongStopDoesNotFailTheUpdate(t *testing.T) {
	g, grace := newStage(t, 1, nil), time.Hour
	g.service(func(s *cluster.Service) {
		spec := *s.Spec
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{StopGracePeriod: &grace}
		s.Spec = &spec
	})
	g.update()
	g.pass()
	g.end("new1", cluster.StateReady) // it has its image, so the old task stops
	g.pass()

	g.now = g.now.Add(grace)
	g.pass()
	g.want(swarm.UpdateStateUpdating, "new1 1 accepted")
	g.now = g.now.Add(ProgressDeadline)
	g.pass()
	g.want(swarm.UpdateStatePaused, "new1 1 accepted")
}
