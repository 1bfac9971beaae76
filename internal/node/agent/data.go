package agent

import (
	"context"
	"maps"
	"path"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// LocalVolumes are the volumes on the node's disk; volume.Keeper implements it.
type LocalVolumes interface {
	// Check returns errdefs.ErrUnavailable unless the node has the copy of a volume with an id.
	Check(name, copyID string) error
	// Attach returns the name of the volume for a mount of a replica, and creates it if necessary. known is its name if the
	// managers have one, and previous is an anonymous volume that may be taken over. Both may be empty.
	Attach(ctx context.Context, m cluster.ReplicaMount, known, previous string, labels map[string]string) (string, error)
	// AttachIfDatabase is like Attach for the anonymous volume of a running task, once that has a database.
	AttachIfDatabase(m cluster.ReplicaMount, anonymous string, labels map[string]string)
	// Hostname returns the host name that a volume has stored for a replica, or "". SetHostname does nothing unless the
	// volume is on the node's disk.
	Hostname(name, replica string) string
	SetHostname(ctx context.Context, name, replica, hostname string) error
}

// checkData returns a temporary error if a kept volume of the task is not on this node.
func (r *stepRun) checkData() error {
	for _, v := range r.task.Data.Volumes {
		if v.Copy == "" || r.a.cfg.LocalVolumes == nil {
			continue
		}
		if err := r.a.cfg.LocalVolumes.Check(v.Name, v.Copy); err != nil {
			return err
		}
	}

	return nil
}

// prepareData calls checkData. It gives the anonymous volumes
// in the request for its container the names of the replica's volumes, and records its directories.
func (r *stepRun) prepareData(ctx context.Context, req *engine.CreateRequest, img Image) error {
	data, host := r.task.Data, req.Request.HostConfig
	if r.a.cfg.LocalVolumes == nil {
		return nil
	}
	if err := r.checkData(); err != nil {
		return err
	}
	var previous Container
	if data.Predecessor != "" {
		var err error
		if previous, err = r.a.cfg.Runtime.Inspect(ctx, data.Predecessor); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	mounts := slices.Clone(host.Mounts)
	for _, target := range slices.Sorted(maps.Keys(img.Volumes)) {
		at := func(m mount.Mount) bool { return path.Clean(m.Target) == path.Clean(target) }
		if path.IsAbs(target) && !slices.ContainsFunc(slices.Concat(mounts, r.task.Spec.ContainerSpec.Mounts), at) {
			mounts = append(mounts, mount.Mount{Type: mount.TypeVolume, Target: target})
		}
	}
	for i, m := range mounts {
		name, err := r.attach(ctx, m, req.Origin, previous.Mounts)
		switch m.Source = name; {
		case err != nil:
			return err
		case name == "" || m.Type != mount.TypeVolume:
		case r.wouldShare(previous, name):
			return statustext.WaitsForf("its predecessor to stop: it has volume %s", name)
		case i < len(host.Mounts):
			host.Mounts[i] = m
		default:
			host.Mounts = append(host.Mounts, m)
		}
	}
	return nil
}

// wouldShare reports whether the task would start while its predecessor writes to a volume of the replica.
// That happens if the managers have not heard of the volume yet. Once they have, they stop the predecessor.
func (r *stepRun) wouldShare(previous Container, volume string) bool {
	t := r.task
	writes := func(p container.MountPoint) bool { return p.RW && p.Name == volume }
	return t.StartsFirst && t.Desired == cluster.StateRunning && t.Data.Kept() && previous.running() &&
		slices.ContainsFunc(previous.Mounts, writes) && !labels.Parse(t.ServiceLabels).ShareData
}

// adoptData makes the anonymous volumes of a container that was created before its service kept its data those of the
// replica, and records its directories.
func (r *stepRun) adoptData(ctx context.Context, c Container) error {
	if r.a.cfg.LocalVolumes == nil || !r.task.Data.Anonymous && !r.task.Data.Databases {
		return nil
	}
	node := r.a.cfg.Describe()
	data := templateDataOf(r.task, &node)
	specified, err := data.mounts(r.task.Spec.ContainerSpec.Mounts)
	if err != nil {
		return err
	}
	o := confine.Origin{Task: true, Labels: maps.Clone(c.Labels)}
	if maps.Copy(o.Labels, r.task.ServiceLabels); r.task.Author != nil {
		o.Author = new(data.author(*r.task.Author))
	}
	for _, point := range c.Mounts {
		m := mount.Mount{Type: mount.TypeVolume, Target: point.Destination} // a VOLUME of the image
		if i := slices.IndexFunc(specified, func(m mount.Mount) bool { return path.Clean(m.Target) == point.Destination }); i >= 0 {
			m = specified[i]
		}
		// A volume that the managers know may have been removed or set aside, and must not be created again.
		if m.Type != point.Type || r.knownVolume(point.Destination) != "" {
			continue
		}

		if !r.task.Data.Anonymous && m.Source == "" && cluster.OnNodeDisk(m) {
			r.a.cfg.LocalVolumes.AttachIfDatabase(r.replicaMount(m), point.Name, r.replicaLabels(m, o))
		} else if _, err := r.attach(ctx, m, o, c.Mounts); err != nil {
			return err
		}
	}
	return nil
}

// knownVolume returns the name of the replica's volume at a path, or "".
func (r *stepRun) knownVolume(target string) string {
	for _, v := range r.task.Data.Volumes {
		if v.Target == target {
			return v.Name
		}
	}
	return ""
}

// attach returns the name of the replica's volume for a mount, or "" if the mount needs none. previous are the mounts of a
// container whose anonymous volumes may be taken over.
func (r *stepRun) attach(ctx context.Context, m mount.Mount, origin confine.Origin, previous []container.MountPoint) (string, error) {
	replica := r.replicaMount(m)
	known, anonymous := r.knownVolume(replica.Target), ""
	switch data := r.task.Data; {
	case m.Source == "" && cluster.OnNodeDisk(m) && (data.Anonymous && !m.ReadOnly || known != ""):
		if i := slices.IndexFunc(previous, func(p container.MountPoint) bool { return p.Destination == replica.Target }); i >= 0 {
			anonymous = previous[i].Name
		}
	case m.Type == mount.TypeBind && !m.ReadOnly && data.Directories && isLocalDirectory(m.Source):
		replica.Directory = path.Clean(m.Source)
	default:
		return "", nil
	}
	return r.a.cfg.LocalVolumes.Attach(ctx, replica, known, anonymous, r.replicaLabels(m, origin))
}

func (r *stepRun) replicaMount(m mount.Mount) cluster.ReplicaMount {
	return cluster.ReplicaMount{Service: r.task.ServiceName, Slot: r.task.Slot, Target: path.Clean(m.Target)}
}

// replicaLabels returns the labels of the replica's volume for a mount.
func (r *stepRun) replicaLabels(m mount.Mount, origin confine.Origin) map[string]string {
	labels := map[string]string{}
	if m.VolumeOptions != nil {
		maps.Copy(labels, m.VolumeOptions.Labels)
	}
	if stack := r.task.ServiceLabels[cluster.LabelStack]; stack != "" {
		labels[cluster.LabelStack] = stack
	}
	return r.sealing().VolumeLabels(origin.VolumeLabels("", labels))
}

// holdsData reports whether what is written to a mount outlasts its container.
func holdsData(typ mount.Type, source string) bool {
	return typ == mount.TypeVolume || typ == mount.TypeBind && isLocalDirectory(source)
}

// hasData reports whether the container of a task writes to data that its service keeps.
func (r *stepRun) hasData(c Container) bool {
	// A copy of the project's files counts only if the task does not run beside its predecessor.
	keptCopy := func(v nodeapi.WantedLocalVolume) bool { return cluster.IsCopy(v.Name) && !r.task.StartsFirst }
	return r.task.Data.Kept() && (slices.ContainsFunc(r.task.Data.Volumes, keptCopy) ||
		slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool { return m.RW && holdsData(m.Type, m.Source) }))
}

// notOnDisk are the file systems of shares, of memory and of the kernel. FUSE counts as a share, as for GlusterFS and sshfs.
var notOnDisk = []uint32{
	unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC,
	unix.V9FS_MAGIC, unix.AFS_SUPER_MAGIC, unix.AFS_FS_MAGIC, unix.OCFS2_SUPER_MAGIC, gfs2Magic, lustreMagic, gpfsMagic, beegfsMagic,
	unix.TMPFS_MAGIC, unix.RAMFS_MAGIC, unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC,
	unix.DEVPTS_SUPER_MAGIC, unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC, unix.BPF_FS_MAGIC, unix.HUGETLBFS_MAGIC,
}

const gfs2Magic, lustreMagic, gpfsMagic, beegfsMagic = 0x01161970, 0x0bd00bd0, 0x47504653, 0x19830326

// isLocalDirectory reports whether a path is a directory on a disk of this host. The final "/." fails for anything else, and
// mounts a share that is mounted on demand.
func isLocalDirectory(source string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(source+"/.", &fs) == nil && !slices.Contains(notOnDisk, uint32(fs.Type))
}
