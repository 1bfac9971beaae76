package agent

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// A replica with data has the same host name in all its tasks, since programs such as RabbitMQ store their data under it.
// The name is derived from the replica's. One that has begun with another name keeps that, in the records of its volumes.

// containerHostname matches the names that the engine and derivedHostname give.
var containerHostname = regexp.MustCompile(`^[0-9a-f]{12}$`)

// derivedHostname returns a host name that depends only on a task's service and slot. It has the form of a container's
// short id, so that it cannot hide the name of a service in a network.
func derivedHostname(t *nodeapi.WantedTask) string {
	return fmt.Sprintf("%.6x", sha256.Sum256([]byte(replicaName(t))))
}

// replicaName returns the name under which a volume stores the host name of a task's replica.
func replicaName(t *nodeapi.WantedTask) string {
	return fmt.Sprintf("%s.%d", t.ServiceName, t.Slot)
}

// choosesHostname reports whether the agent chooses the host name of a task with data. It does not if the task mounts a
// socket, since a program with the socket of an engine may look up its own container by its host name.
func (r *stepRun) choosesHostname() bool {
	c := r.task.Spec.ContainerSpec
	socket := func(m mount.Mount) bool { return m.Type == mount.TypeBind && path.Ext(m.Source) == ".sock" }
	return r.a.cfg.LocalVolumes != nil && r.task.Data.Kept() && c.Hostname == "" && !slices.ContainsFunc(c.Mounts, socket)
}

// setHostname gives the container of a request the host name of its replica, if it has data. That is the name stored in a
// volume, or else that of the predecessor, or else the derived one.
func (r *stepRun) setHostname(ctx context.Context, req *container.CreateRequest) error {
	host := req.HostConfig
	hasData := slices.ContainsFunc(host.Mounts, func(m mount.Mount) bool {
		mountsCopy := !r.task.StartsFirst && cluster.CopyKey(r.task.ServiceName, req.Config.Labels, m) != ""
		return !m.ReadOnly && (mountsCopy || holdsData(m.Type, m.Source))
	})
	if !r.choosesHostname() || !hasData || host.NetworkMode.IsHost() || host.UTSMode.IsHost() {
		return nil
	}
	for _, v := range r.task.Data.Volumes {
		if name := r.a.cfg.LocalVolumes.Hostname(v.Name, replicaName(r.task)); containerHostname.MatchString(name) {
			req.Config.Hostname = name
			return nil
		}
	}
	if req.Config.Hostname = derivedHostname(r.task); r.task.Data.Predecessor == "" {
		return nil
	}
	previous, err := r.a.cfg.Runtime.Inspect(ctx, r.task.Data.Predecessor)
	if containerHostname.MatchString(previous.Hostname) {
		req.Config.Hostname = previous.Hostname
	}
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// recordHostname stores the host name of a task's container in its volumes, unless it is the derived one.
func (r *stepRun) recordHostname(ctx context.Context, c Container) error {
	if !r.choosesHostname() || !containerHostname.MatchString(c.Hostname) || c.Hostname == derivedHostname(r.task) {
		return nil
	}
	var names []string
	for _, v := range r.task.Data.Volumes {
		names = append(names, v.Name)
	}
	for _, m := range c.Mounts {
		if m.Type == mount.TypeVolume && m.RW {
			names = append(names, m.Name)
		}
	}
	for _, name := range names {
		if err := r.a.cfg.LocalVolumes.SetHostname(ctx, name, replicaName(r.task), c.Hostname); err != nil {
			return err
		}
	}
	return nil
}
