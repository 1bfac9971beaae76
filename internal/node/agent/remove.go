package agent

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// removeContainer stops a task's container, and removes it unless Config.Retain keeps it. It is idempotent.
func (a *Agent) removeContainer(ctx context.Context, t *nodeapi.WantedTask) error {
	c, err := a.cfg.Runtime.Inspect(ctx, t.Name)
	switch {
	case errdefs.IsNotFound(err):
		return nil
	case err != nil:
		return err
	case c.Labels[cluster.LabelTaskID] != t.ID:
		return nil // the container belongs to another task or to a user
	}
	a.drainAcceptQueue(ctx, t, c.PID)
	if err := a.cfg.Runtime.Stop(ctx, c.ID, a.fence.grace(t)); err != nil && !errdefs.IsNotFound(err) {
		return err
	}

	isCommand := t.ServiceLabels[labels.HookOf] != "" // of a hook or a one-off command, whose files nothing else uses
	if a.cfg.Retain != nil && !isCommand && a.cfg.Retain(ctx, c.ID) {
		return nil
	}

	if err := a.cfg.Runtime.Remove(ctx, c.ID); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}
