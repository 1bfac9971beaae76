package slot

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// replicaVolumes returns the volumes of a task that have no name in its spec, at most one for each path.
func replicaVolumes(v DataView, s *cluster.Service, spec *swarm.ServiceSpec, t *cluster.Task) (all []*cluster.LocalVolume) {
	candidates := v.ReplicaVolumes(s.Spec.Name)
	if len(candidates) == 0 || KeepsNothing(s) && s.Options().Backup == "" {
		return nil
	}
	slices.SortStableFunc(candidates, func(a, b *cluster.LocalVolume) int { return a.CreatedAt.Compare(b.CreatedAt) })
	for _, o := range candidates {
		taken := slices.ContainsFunc(all, func(x *cluster.LocalVolume) bool { return x.Replica.Target == o.Replica.Target })
		ofReplica := o.Replica.Slot == t.Number() && (t.Slot > 0 || o.CopyOn(t.NodeID) != nil)
		if ofReplica && !taken && Fits(spec, o.Replica) && ownsReplicaVolume(s, o) {
			all = append(all, o)
		}
	}
	return all
}

// ownsReplicaVolume is Owns for a volume that a former service of the same name may have left.
func ownsReplicaVolume(s *cluster.Service, o *cluster.LocalVolume) bool {
	return !slices.ContainsFunc(o.Copies, func(c cluster.VolumeCopy) bool { return !Owns(s, o.Name, &c) })
}

// Fits reports whether a spec still has a mount: it has the same one at that path or, for a VOLUME of the image, none.
func Fits(spec *swarm.ServiceSpec, r *cluster.ReplicaMount) bool {
	for _, m := range cluster.MountsOf(spec) {
		switch {
		case path.Clean(m.Target) != r.Target:
		case r.Directory == "":
			return cluster.OnNodeDisk(m) && m.Source == ""
		default:
			return m.Type == mount.TypeBind && !m.ReadOnly && (path.Clean(m.Source) == r.Directory || strings.Contains(m.Source, "{{"))
		}
	}
	return r.Directory == ""
}

// Anchor returns LocalVolume.Anchor for the volumes of a task.
func Anchor(v DataView, t *cluster.Task) string {
	image := cluster.ImageName(v.SpecOf(t.ServiceID, t.SpecVersion).Spec)
	for _, u := range Uses(v, t) {
		if u.Own && u.Writes && (u.Volume == nil || u.Volume.Replica == nil) {
			return image + " " + u.Name + ":" + u.Target
		}
	}
	return image
}

// Inherited returns the volumes that pass to the replica of a task, as they must be written: those of the service before
// it was renamed, those of another slot if the service has one replica, and its directories at another path.
func Inherited(v DataView, t *cluster.Task) (all []*cluster.LocalVolume) {
	s := v.Service(t.ServiceID)
	if s == nil || t.SpecVersion != s.SpecVersion || t.Slot == 0 || cluster.Job(s.Spec) || KeepsNothing(s) {
		return nil
	}
	anchor, first, taken := Anchor(v, t), Predecessor(v, t) == nil, map[string]bool{}
	for _, u := range Uses(v, t) {
		taken[u.Target] = true
	}
	candidates := v.ReplicaVolumes("")
	slices.SortStableFunc(candidates, func(a, b *cluster.LocalVolume) int { return cmp.Compare(a.Replica.Slot, b.Replica.Slot) })
	for _, old := range candidates {
		r := *old.Replica
		// The image alone does not tell a renamed service from another one, but does with a volume or directory. See Abandoned.
		image, volume, _ := strings.Cut(old.Anchor, " ")
		alike := volume != "" && old.Anchor == anchor || r.Directory != "" && image == cluster.ImageName(s.Spec) && KeepsData(v, t)
		renamed := first && alike && v.ServiceByName(r.Service) == nil
		renumbered := first && r.Service == s.Spec.Name && r.Slot > 0 && single(s, s.Options())
		remounted := r.Service == s.Spec.Name && r.Slot == t.Number() && !Fits(s.Spec, &r)
		if r.Target = targetIn(s.Spec, r); (renamed || renumbered || remounted) && !taken[r.Target] && Fits(s.Spec, &r) && ownsReplicaVolume(s, old) {
			o := *old
			r.Service, r.Slot, taken[r.Target] = s.Spec.Name, t.Number(), true
			o.Replica, o.Service = &r, s.Spec.Name
			all = append(all, &o)
		}
	}
	return all
}

// targetIn returns the path at which a spec has a mount. That of a directory may have changed.
func targetIn(spec *swarm.ServiceSpec, r cluster.ReplicaMount) string {
	for _, m := range cluster.MountsOf(spec) {
		if r.Directory != "" && m.Type == mount.TypeBind && !m.ReadOnly && path.Clean(m.Source) == r.Directory && !Fits(spec, &r) {
			return path.Clean(m.Target)
		}
	}
	return r.Target
}

// Abandoned returns the kept volumes that a new service may have had under another name, although it does not inherit
// them: those of a removed service without named volumes that had the same image, and the same stack or name in its stack.
func Abandoned(v DataView, s *cluster.Service) []*cluster.LocalVolume {
	stack := s.Spec.Labels[cluster.LabelStack]
	return slices.DeleteFunc(v.ReplicaVolumes(""), func(o *cluster.LocalVolume) bool {
		r := o.Replica
		related := stack == "" || strings.HasPrefix(r.Service, stack+"_") || strings.HasSuffix(r.Service, strings.TrimPrefix(s.Spec.Name, stack))
		return !o.Kept || r.Directory != "" || o.Anchor != cluster.ImageName(s.Spec) || !related || r.Service == s.Spec.Name ||
			v.ServiceByName(r.Service) != nil || !Fits(s.Spec, r) || !ownsReplicaVolume(s, o)
	})
}

// Predecessor returns the last earlier task of a replica that has had a container, or nil.
func Predecessor(v DataView, t *cluster.Task) (last *cluster.Task) {
	for _, old := range v.TasksAt(t.ServiceID, t.Key()) {
		if old.CreatedAt.Before(t.CreatedAt) && old.Status.ContainerID != "" && (last == nil || old.CreatedAt.After(last.CreatedAt)) {
			last = old
		}
	}
	return last
}

// DataOf returns what the node of a task must know about its data.
func DataOf(v DataView, t *cluster.Task) (data nodeapi.WantedData) {
	s := v.Service(t.ServiceID)
	if s == nil {
		return data
	}
	all := Uses(v, t)
	for _, u := range all {
		volume := nodeapi.WantedLocalVolume{Name: u.Name}
		if u.Volume != nil && u.Volume.Kept && u.Volume.Home == t.NodeID {
			volume.Copy = u.Volume.Copy
		}
		if u.Volume != nil && u.Volume.Replica != nil && u.Volume.Replica.Service == s.Spec.Name && u.Volume.Replica.Target == u.Target {
			volume.Target = u.Target
		}
		if volume.Copy+volume.Target != "" {
			data.Volumes = append(data.Volumes, volume)
		}
	}
	data.Directories = keepsData(v, s, t, all)
	data.Anonymous = data.Directories || s.Options().Backup != ""
	data.Databases = !data.Anonymous && looksForDatabases(v, s, t)
	if data.Anonymous {
		if last := Predecessor(v, t); last != nil && last.NodeID == t.NodeID {
			data.Predecessor = last.Status.ContainerID
		}
	}
	return data
}

// KeepsDataBySlot reports whether the first replica of a service has a kept volume that another slot would not have.
func KeepsDataBySlot(v DataView, s *cluster.Service) bool {
	second := uses(v, s, s.Spec, &cluster.Task{ServiceID: s.ID, Slot: 2})
	return slices.ContainsFunc(FirstUses(v, s), func(u Use) bool {
		return u.Keep && !slices.ContainsFunc(second, func(x Use) bool { return x.Name == u.Name })
	})
}
