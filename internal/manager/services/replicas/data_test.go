package replicas

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestATaskThatKeepsItsDataRunsOnADrainedNodeUntilItsHold(t *testing.T) {
	g := newStage(t, replicas(1, func(s *swarm.ServiceSpec) {
		s.Labels, s.TaskTemplate.ContainerSpec = map[string]string{labels.KeepData: "true"}, volumetest.Mounts("data")
	}), "a", "b")
	hold := func(nodes ...string) {
		changes, _ := g.s.View().HoldVolumes([]string{"data"}, &cluster.Hold{By: "x", Nodes: nodes})
		g.apply(changes...)
		g.pass()
	}
	g.pass()
	g.run("t0001", "a")
	g.apply(store.PutVolume(volumetest.Volume("data", "a", "a")))
	g.node("a", drain)
	g.pass()
	g.want("t0001 1 running running")
	g.s.ObserveNode("a", cluster.NodeStatus{State: swarm.NodeStateUnknown}) // a new leader has not heard from it yet
	g.pass()
	g.want("t0001 1 running running")
	hold("b")
	g.want("t0001 1 running running")
	hold("a", "b")
	g.want("t0001 1 shutdown running", "t0002 1 ready new")
}
