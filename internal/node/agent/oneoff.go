package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// clientInterval is the time between two checks whether a client has started its container.
const clientInterval = 100 * time.Millisecond

// startedByClient reports whether a task is a one-off command whose client starts the container. The client attaches
// first, and so gets all output.
func startedByClient(t *nodeapi.WantedTask) bool {
	return t.ServiceLabels[labels.OneOff] == labels.OneOffAttached
}

// awaitClient returns the task's container. If a client starts it, awaitClient waits for that; the managers remove the
// task if the client is gone.
func (r *stepRun) awaitClient(ctx context.Context) (c Container, err error) {
	if !startedByClient(r.task) {
		return r.a.cfg.Runtime.Inspect(ctx, r.ref())
	}
	err = poll.Until(ctx, clientInterval, func() (done bool, err error) {
		c, err = r.a.cfg.Runtime.Inspect(ctx, r.ref())
		if err == nil && c.State == container.StateCreated && c.Err != "" {
			err = fmt.Errorf("starting container failed: %s", c.Err)
		}
		return err == nil && (c.State != container.StateCreated || c.Halted), err
	})
	return c, err
}
