package agent

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// pausedInterval is the time between two searches for paused tasks.
const pausedInterval = 15 * time.Second

// reportPaused keeps the condition health.TaskPaused until ctx ends. A container that a backup freezes stays "running".
func (a *Agent) reportPaused(ctx context.Context) {
	defer a.cfg.Health.Replace(health.TaskPaused, nil)
	for poll.Sleep(ctx, pausedInterval) == nil {
		paused := map[string]string{}
		for _, st := range a.Statuses() {
			if st.State != cluster.StateRunning {
				continue
			}
			if c, err := a.cfg.Runtime.Inspect(ctx, st.ContainerID); err == nil && c.State == container.StatePaused {
				service := c.Labels[cluster.LabelServiceID]
				paused[service] = max(paused[service], c.Labels[cluster.LabelTaskName]) // independent of the map's order
			}
		}
		a.cfg.Health.Replace(health.TaskPaused, paused)
	}
}
