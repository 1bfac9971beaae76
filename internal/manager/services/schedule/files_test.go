package schedule

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestShippedFilesAvoidOlderNodes(t *testing.T) {
	g := newStage(t)
	g.node("a", func(n *cluster.Node) { n.SupportedFormat = store.FormatSixth })
	g.node("b", func(n *cluster.Node) { n.SupportedFormat = store.FormatSeventh })
	g.service("web", func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: []mount.Mount{{Type: mount.TypeImage, Source: cluster.FilesRepository}}}
	})
	g.pending("web", 2)
	g.schedule()
	g.want("web", map[string]int{"b": 2})
}

func TestSealedTasksAvoidOlderNodes(t *testing.T) {
	g := newStage(t)
	g.node("a", func(n *cluster.Node) { n.SupportedFormat = store.FormatSixth })
	g.node("b", func(n *cluster.Node) { n.SupportedFormat = store.FormatSeventh })
	g.apply(store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{}}))
	g.service("web", func(s *swarm.ServiceSpec) { s.Labels = map[string]string{cluster.LabelStack: "shop"} })
	g.pending("web", 2)
	g.schedule()
	g.want("web", map[string]int{"b": 2})
}
