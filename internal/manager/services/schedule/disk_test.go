package schedule

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAFullDiskOnlyGetsTasksThatFitNowhereElse(t *testing.T) {
	byZone := []swarm.PlacementPreference{{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.labels.zone"}}}
	for _, preferences := range [][]swarm.PlacementPreference{nil, byZone} {
		g := newStage(t)
		g.node("a", func(n *cluster.Node) { n.Disk.Full = true })
		g.node("b")
		g.node("c")
		g.service("web", placement(swarm.Placement{MaxReplicas: 2, Preferences: preferences}))
		g.pending("web", 3)
		g.schedule()
		g.want("web", map[string]int{"b": 2, "c": 1})
		g.pending("web", 2)
		g.schedule()
		g.want("web", map[string]int{"a": 1, "b": 2, "c": 2})
	}
}
