package registry

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// stop removes the registry and, if removeImages is set, also its images.
func (r *registry) stop(ctx context.Context, removeImages bool) error {
	if err := r.refuseWorker(); err != nil {
		return err
	}
	node := r.info.Swarm.NodeID
	if r.inSwarm() {
		s, err := r.api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		if err == nil {
			if node, err = r.nodeWithImages(ctx, s.Service.Spec); err != nil {
				return err
			}
			_, err = r.api.ServiceRemove(ctx, name, client.ServiceRemoveOptions{})
		}
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		if err := r.dropSecrets(ctx); err != nil {
			return err
		}
	}
	if _, err := r.api.ContainerRemove(ctx, name, client.ContainerRemoveOptions{Force: true}); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	switch {
	case !removeImages:
		return nil
	case node != r.info.Swarm.NodeID:
		return errs.Conflictf("its images are still on node %s; there, type: skep volume rm %s", node, name)
	}
	return r.dropVolume(ctx)
}

// nodeWithImages returns the current node id of the registry's host.
func (r *registry) nodeWithImages(ctx context.Context, s swarm.ServiceSpec) (string, error) {
	host, _, err := r.rejoined(ctx, nodeOf(s))
	if host == nil {
		return nodeOf(s), err
	}
	return host.ID, nil
}

func (r *registry) dropSecrets(ctx context.Context) error {
	for _, s := range []string{name, accessSecret} {
		if _, err := r.api.SecretRemove(ctx, s, client.SecretRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// dropVolume removes the volume. If a task still uses it, dropVolume waits until the task has
// ended.
func (r *registry) dropVolume(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		_, err := r.api.VolumeRemove(ctx, name, client.VolumeRemoveOptions{})
		if err == nil || errdefs.IsNotFound(err) {
			return nil
		}
		if !errdefs.IsConflict(err) {
			return err
		}
		if poll.Sleep(ctx, pollInterval) != nil {
			return err
		}
	}
}
