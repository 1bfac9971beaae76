package schedule

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestANodeThatIsTooOldGetsNoTasks(t *testing.T) {
	g := newStage(t)
	g.node("a", func(n *cluster.Node) { n.SupportedFormat = cluster.PreviousFormat - 1 })
	g.node("b", func(n *cluster.Node) { n.SupportedFormat = cluster.PreviousFormat })
	g.service("web")
	g.pending("web", 2)

	g.schedule()

	g.want("web", map[string]int{"b": 2})
}
