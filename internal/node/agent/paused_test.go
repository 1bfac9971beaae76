package agent_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestAPausedTaskIsACondition(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		item := task("t1", cluster.StateRunning)
		n.assign(true, item)
		for _, state := range []container.ContainerState{container.StatePaused, container.StateRunning} {
			n.rt.SetState(item.Task.Name, state)
			n.after(time.Minute)
			if got := n.health.Details(health.TaskPaused); (got[item.Task.ServiceID] == item.Task.Name) != (state == container.StatePaused) {
				t.Errorf("%s: the conditions are %v", state, got)
			}
		}
	})
}
