package agent_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestALostContainerSaysSoFirst(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("wanted", cluster.StateRunning), task("replaced", cluster.StateRunning))
		n.rt.IgnoreStop()
		n.assign(false, task("replaced", cluster.StateShutdown))
		n.stop()
		n.rt.Lose("web.1.wanted", "the host lost power")
		n.rt.Lose("web.1.replaced", "the host lost power")
		n.boot()
		n.after(0)
		n.is("wanted", cluster.StateFailed, false, "the host lost power (exit code 137)")
		n.is("replaced", cluster.StateShutdown, false, "the host lost power (exit code 137)")
	})
}
