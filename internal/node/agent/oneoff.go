package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/shellargs"
)

// clientInterval is the time between two checks whether a client has started its container.
const clientInterval = 100 * time.Millisecond

// startedByClient reports whether a task is a one-off command whose client starts the container. The client attaches
// first, and so gets all output.
func startedByClient(t *nodeapi.WantedTask) bool {
	return t.ServiceLabels[labels.OneOff] == labels.OneOffAttached
}

// keepCommand removes the part of an entrypoint that would run instead of a one-off command or a hook.
func keepCommand(c *container.Config, t *nodeapi.WantedTask, img Image) {
	if t.ServiceLabels[labels.HookOf]+t.ServiceLabels[labels.HookCleans] == "" || len(c.Cmd) == 0 {
		return
	}

	entrypoint := c.Entrypoint
	if len(entrypoint) == 0 {
		entrypoint = img.Entrypoint
	}

	switch kept := shellargs.EntrypointFor(entrypoint, c.Cmd); len(kept) {
	case len(entrypoint):
	case 0:
		c.Entrypoint = []string{""} // an empty list would mean that of the image
	default:
		c.Entrypoint = kept
	}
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
