package schedule

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
)

// volumeUsage has the cluster volumes and the tasks that use them. A mount names a volume or a
// group of volumes. For a group, the scheduler selects one.
type volumeUsage struct {
	all  []*cluster.Volume
	uses map[string]*volumeUsers // by volume
}

// volumeUsers counts the tasks that use a volume.
type volumeUsers struct {
	tasks, writers int
	hosts          map[*host]int
	left           map[*host]left
}

// left counts the ended tasks whose volume is still mounted on a host because the plugin does not
// answer. The next task on that host can use the mounted volume.
type left struct{ tasks, writers int }

// elsewhere reports whether a host other than h may still write to the volume.
func (u *volumeUsers) elsewhere(h *host) bool {
	for at, l := range u.left {
		if at != h && l.writers > 0 {
			return true
		}
	}
	return false
}

// choose returns the volumes for another task on a host, in the order of its mounts. It returns
// nil if there are no cluster volumes to mount, or one of them is not available.
func (s *volumeUsage) choose(h *host, mounts []mount.Mount) (ids []string) {
	for _, m := range mounts {
		group, isGroup := strings.CutPrefix(m.Source, cluster.GroupPrefix)
		i := slices.IndexFunc(s.all, func(v *cluster.Volume) bool {
			// A group matches its volumes that no earlier mount has taken. Any other source is a volume's name or id.
			if isGroup && (v.Spec.ClusterVolumeSpec.Group != group || slices.Contains(ids, v.ID)) || !isGroup && v.Spec.Name != m.Source && v.ID != m.Source {
				return false
			}
			return s.free(v, h, m.ReadOnly)
		})
		if i < 0 {
			return nil
		}
		ids = append(ids, s.all[i].ID)
	}
	return ids
}

// free reports whether another task on a host can use a volume.
func (s *volumeUsage) free(v *cluster.Volume, h *host, readOnly bool) bool {
	csiNode, users, mode := h.node.PluginAt(v.Spec.Driver), s.of(v.ID), v.Spec.ClusterVolumeSpec.AccessMode
	stillMounted := users.left[h].writers > 0 || readOnly && users.left[h].tasks > 0
	// A host without the plugin can only use a volume that an ended task has left mounted there.
	if csiNode == nil && !stillMounted || !v.Usable() {
		return false
	}
	if csiNode != nil && csiNode.MaxVolumesPerNode > 0 && users.hosts[h] == 0 && s.has(h, v.Spec.Driver) >= csiNode.MaxVolumesPerNode {
		return false
	}
	if mode.Scope != volume.ScopeMultiNode && len(users.hosts) > 0 && users.hosts[h] == 0 {
		return false
	}
	switch mode.Sharing {
	case volume.SharingReadOnly:
		if !readOnly {
			return false
		}
	case volume.SharingOneWriter:
		if !readOnly && (users.writers > 0 || users.elsewhere(h)) {
			return false
		}
	case volume.SharingAll:
	default:
		if users.tasks > 0 {
			return false
		}
	}
	if stillMounted || len(v.Info.AccessibleTopology) == 0 {
		return true
	}
	return csiNode.AccessibleTopology != nil && slices.ContainsFunc(v.Info.AccessibleTopology, func(t volume.Topology) bool {
		for domain, segment := range t.Segments {
			if csiNode.AccessibleTopology.Segments[domain] != segment {
				return false
			}
		}
		return true
	})
}

func (s *volumeUsage) of(id string) *volumeUsers {
	if u := s.uses[id]; u != nil {
		return u
	}
	return &volumeUsers{}
}

// has returns the number of volumes of a driver on a host.
func (s *volumeUsage) has(h *host, driver string) (n int64) {
	for _, v := range s.all {
		if v.Spec.Driver == driver && s.of(v.ID).hosts[h] > 0 {
			n++
		}
	}
	return n
}

// take adds n to the users of a task's volumes.
func (s *volumeUsage) take(k *taskUsage, n int) {
	s.count(k, n, func(u *volumeUsers, writers int) {
		u.tasks += n
		u.writers += writers
	})
}

// leave does the same for an ended task whose volumes are still mounted.
func (s *volumeUsage) leave(k *taskUsage, n int) {
	s.count(k, n, func(u *volumeUsers, writers int) {
		l := u.left[k.host]
		u.left[k.host] = left{l.tasks + n, l.writers + writers}
	})
}

// count adds n (1 or -1) to the task's host in each of its volumes. It calls add for each volume, with writers = n
// if the task mounts it writable, and otherwise 0.
func (s *volumeUsage) count(k *taskUsage, n int, add func(u *volumeUsers, writers int)) {
	for i, id := range k.volumes {
		u := s.uses[id]
		if u == nil {
			u = &volumeUsers{hosts: map[*host]int{}, left: map[*host]left{}}
			s.uses[id] = u
		}
		writers := 0
		if i < len(k.need.volumes) && !k.need.volumes[i].ReadOnly {
			writers = n
		}
		add(u, writers)
		if u.hosts[k.host] += n; u.hosts[k.host] == 0 {
			delete(u.hosts, k.host)
		}
		if len(u.hosts) == 0 {
			delete(s.uses, id)
		}
	}
}

// promised removes and returns the volumes of the next task that this pass has placed on the host.
func (h *host) promised() (vols []string) {
	if len(h.promises) > 0 {
		vols, h.promises = h.promises[0], h.promises[1:]
	}
	return vols
}
