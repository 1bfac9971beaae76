package schedule

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func inGroup(stack string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{cluster.LabelStack: stack, labels.OneNode: "true"}
		s.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
	}
}

func TestAGroupStartsWhereAllMembersFit(t *testing.T) {
	g := newStage(t)
	g.node("a")
	g.node("big", func(n *cluster.Node) { n.Description.Resources.NanoCPUs = 8e9 })
	g.service("web", inGroup("shop"), reserve(3e9, 0))
	g.service("db", inGroup("shop"), reserve(3e9, 0))
	g.service("agent", inGroup("shop"), func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} })
	g.service("blog", inGroup("blog"))
	g.apply(store.Services.Create(&cluster.Service{ID: "hook", Spec: &swarm.ServiceSpec{}, HookOf: &cluster.HookJob{Service: "web"}}))
	for _, c := range [][2]string{{"web", "big"}, {"hook", "big"}, {"db", "big"}, {"blog", "a"}} {
		g.pending(c[0], 1)
		g.schedule()
		g.want(c[0], map[string]int{c[1]: 1})
	}
	g.pending("agent", 2, "a", "big")
	g.schedule()
	g.want("agent", map[string]int{"a": 1, "big": 1})
}
