package agent

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Volumes mounts cluster volumes for tasks; *csi.Mounts implements it. Both methods have timeouts and are
// idempotent. The agent retries after errdefs.ErrUnavailable.
type Volumes interface {
	// Mount mounts a volume at a path that only this task uses.
	Mount(ctx context.Context, v *nodeapi.WantedVolume, task string, readOnly bool) (path string, err error)
	// Unmount unmounts all volumes of a task.
	Unmount(ctx context.Context, task string) error
}

// volumes mounts the task's cluster volumes and adds them to host. It returns a temporary error if one is not
// available on this node yet.
func (r *stepRun) volumes(ctx context.Context, host *container.HostConfig, origin confine.Origin) error {
	mounts := cluster.VolumeMounts(r.task.Spec.ContainerSpec)
	if len(mounts) == 0 {
		return nil
	}
	if r.a.cfg.Volumes == nil || len(r.task.Volumes) != len(mounts) {
		return errs.Invalidf("the task was given %d cluster volumes for its %d mounts of them", len(r.task.Volumes), len(mounts))
	}
	for i, m := range mounts {
		id := r.task.Volumes[i]
		r.a.mu.Lock()
		v := r.a.volumes[id]
		r.a.mu.Unlock()
		if v == nil {
			return errs.Unavailablef("the volume %s is not ready for this node yet", m.Source)
		}
		for _, o := range origin.OfMount(m.Target) {
			if err := checkClusterVolume(v, m.Source, o); err != nil {
				return err
			}
		}
		// A volume with several targets is mounted once, and writable if any target is.
		writes := slices.ContainsFunc(mounts, func(o mount.Mount) bool { return o.Source == m.Source && !o.ReadOnly })
		r.note(ctx, func(st *cluster.Status) { st.Message = "preparing: mounting " + v.Name })
		path, err := r.a.cfg.Volumes.Mount(ctx, v, r.task.ID, !writes)
		if err != nil {
			return fmt.Errorf("volume %s: %w", v.Name, err)
		}
		if v.Access.BlockVolume != nil {
			access := "rwm" // permissions of the device cgroup: read, write, mknod
			if m.ReadOnly {
				access = "rm"
			}
			host.Devices = append(host.Devices, container.DeviceMapping{PathOnHost: path, PathInContainer: m.Target, CgroupPermissions: access})
			continue
		}
		host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeBind, Source: path, Target: m.Target, ReadOnly: m.ReadOnly})
	}
	return nil
}

// unmountVolumes unmounts the cluster volumes of a task whose container has stopped.
func (a *Agent) unmountVolumes(ctx context.Context, t *nodeapi.WantedTask) error {
	if len(t.Volumes) == 0 || a.cfg.Volumes == nil {
		return nil
	}
	return a.cfg.Volumes.Unmount(ctx, t.ID)
}
