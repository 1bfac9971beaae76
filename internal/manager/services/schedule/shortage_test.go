package schedule

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAWaitingTaskSaysWhichResourceIsShort(t *testing.T) {
	memory := func(n int64) func(*cluster.Node) {
		return func(node *cluster.Node) { node.Description.Resources.MemoryBytes = n }
	}
	gpus := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{GenericResources: []swarm.GenericResource{
			{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: 2}},
		}}}
	}
	onSmall := placement(swarm.Placement{Constraints: []string{"node.hostname==small"}})
	for want, spec := range map[string][]func(*swarm.ServiceSpec){
		"needs 9GiB of memory, the best node has 8GiB free":                    {reserve(1e9, 9<<30)},
		"needs 4.5 CPUs and 9GiB of memory, the best node has 4 and 8GiB free": {reserve(45e8, 9<<30)},
		"needs 2 gpu, the best node has 0 free":                                {gpus},
		"needs 10GiB of memory, the best node has 512MiB free":                 {reserve(0, 10<<30), onSmall},
	} {
		g := newStage(t)
		g.node("large")
		g.node("small", memory(512<<20))
		g.service("web", spec...)
		id := g.pending("web", 1)[0]
		g.schedule()
		if got, want := g.s.View().Task(id).Status.Err, "no suitable node (insufficient resources on 2 nodes): "+want; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestFreeResourcesAreWrittenToFewTasks(t *testing.T) {
	g := newStage(t)
	g.node("a")
	g.service("large", reserve(5e9, 0))
	g.service("small", reserve(1e9, 0))
	ids := g.pending("large", 1000)
	g.schedule()
	g.pending("small", 1)
	if writes := g.schedule(); writes > 200 {
		t.Errorf("placing one task takes %d writes", writes)
	}
	const docker = "no suitable node (insufficient resources on 1 node): "
	for id, want := range map[string]string{ids[0]: "needs 5 CPUs, the best node has 3 free", ids[999]: "needs 5 CPUs"} {
		if got := g.s.View().Task(id).Status.Err; got != docker+want {
			t.Errorf("%q, want %q", got, docker+want)
		}
	}
}
