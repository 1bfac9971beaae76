package rollout

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestAChangedConstraintDoesNotStopATaskWhoseDataMustMove(t *testing.T) {
	g := newStage(t, 1, nil)
	update := func(constraints ...string) {
		g.service(func(s *cluster.Service) {
			spec := *s.Spec
			spec.Labels = map[string]string{labels.KeepData: "true"}
			spec.TaskTemplate.ContainerSpec, spec.TaskTemplate.Placement = volumetest.Mounts("data"), &swarm.Placement{Constraints: constraints}
			s.Spec = &spec
		})
		g.update()
		g.pass()
	}
	wanted := func(id string) bool { return g.s.View().Task(id).Desired == cluster.StateRunning }
	update()
	g.end("old1", cluster.StateShutdown)
	g.run("new1")
	g.apply(store.PutVolume(volumetest.Volume("data", "a", "a")))
	if update("node.id==b"); !wanted("new1") {
		t.Error("the task stops before its data is copied")
	}
	if update("node.id==a"); wanted("new1") {
		t.Error("an update that moves nothing does not replace the task")
	}
}
