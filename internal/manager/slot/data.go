package slot

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/confine"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// DataView is the part of store.View that the rules about volumes need.
type DataView interface {
	Cluster() *cluster.Cluster
	Node(id string) *cluster.Node
	Service(id string) *cluster.Service
	SpecOf(serviceID string, version uint64) *cluster.ServiceSpecVersion
	TasksOn(nodeID string) []*cluster.Task
	LocalVolume(name string) *cluster.LocalVolume
}

// Use is a named volume of a task, with its data on a node's disk.
type Use struct {
	Name   string
	Volume *cluster.LocalVolume // nil if no node has it yet
	// Own means that no other replica of the service has a volume of this name.
	Own bool
	// Keep means that the task runs only where the volume is.
	Keep bool
}

// HasVolumes reports whether the tasks of a service may have a Use.
func HasVolumes(s *cluster.Service) bool { return len(cluster.NamedVolumes(s.Spec)) > 0 }

// Uses returns the volumes of a task. A name that depends on the node is left out until the task has one.
func Uses(v DataView, t *cluster.Task) (all []Use) {
	s, version := v.Service(t.ServiceID), v.SpecOf(t.ServiceID, t.SpecVersion)
	if s == nil || version == nil {
		return nil
	}
	mounts := cluster.NamedVolumes(version.Spec)
	if len(mounts) == 0 {
		return nil
	}
	o, nextSlot := s.Options(), *t
	nextSlot.Slot++
	for _, m := range mounts {
		u := Use{Name: cluster.VolumeName(m.Source, s, t, v.Node(t.NodeID))}
		if u.Volume = v.LocalVolume(u.Name); u.Name == "" || u.Volume.External() {
			continue
		}
		// A volume can follow its task if the task has a slot and the name does not depend on the node.
		portable := t.Slot > 0 && cluster.VolumeName(m.Source, s, t, nil) == u.Name
		u.Own = portable && (single(s, o) || cluster.VolumeName(m.Source, s, &nextSlot, nil) != u.Name)
		if o.KeepData != nil {
			u.Keep = *o.KeepData && portable
		} else {
			u.Keep = u.Own && keepsByDefault(v.Cluster())
		}
		if !slices.ContainsFunc(all, func(x Use) bool { return x.Name == u.Name }) {
			all = append(all, u)
		}
	}
	return all
}

// single reports whether a service has at most one replica.
func single(s *cluster.Service, o *labels.Options) bool {
	var replicas *uint64
	if r := s.Spec.Mode.Replicated; r != nil {
		replicas = r.Replicas
	} else if j := s.Spec.Mode.ReplicatedJob; j != nil {
		replicas = j.MaxConcurrent
	}
	return (replicas == nil || *replicas <= 1) && o.Scale.Highest <= 1
}

// keepsByDefault reports whether the swarm's label skep.keep-data is true. c may be nil.
func keepsByDefault(c *cluster.Cluster) bool {
	if c == nil || c.Spec == nil {
		return false
	}
	keep := labels.Parse(c.Spec.Labels).KeepData
	return keep != nil && *keep
}

// UsesAny reports whether a task has one of the volumes.
func UsesAny(v DataView, t *cluster.Task, names ...string) bool {
	return slices.ContainsFunc(Uses(v, t), func(u Use) bool { return slices.Contains(names, u.Name) })
}

// Home returns the node that has the data of a volume, or "" if there is none or several have some. o may be nil.
//
// A node that has been chosen counts before it has reported the volume, unless it is certain that it has none.
func Home(v DataView, o *cluster.LocalVolume) string {
	switch {
	case o == nil:
		return ""
	case o.Home == "" && len(o.Copies) == 1:
		return o.Copies[0].NodeID
	case o.Home == "" || o.CopyOn(o.Home) != nil || o.Hold != nil || !v.Node(o.Home).Up():
		return o.Home
	}
	for _, t := range v.TasksOn(o.Home) {
		if (t.MayBeAlive() || t.Status.ContainerID != "") && UsesAny(v, t, o.Name) {
			return o.Home
		}
	}
	if len(o.Copies) == 1 {
		return o.Copies[0].NodeID
	}
	return ""
}

// NodeName returns the host name of a node that has or had a volume.
func NodeName(v DataView, o *cluster.LocalVolume, nodeID string) string {
	if n := v.Node(nodeID); n != nil {
		return n.Hostname()
	}
	if c := o.CopyOn(nodeID); c != nil {
		return c.Hostname
	}
	return nodeID
}

// Owns reports whether the labels of a service may move a volume or back it up. That is not so for a volume that
// an admin has only lent to a limited client. c may be nil.
func Owns(s *cluster.Service, name string, c *cluster.VolumeCopy) bool {
	a := cluster.AuthorOf(s.Spec.Labels)
	switch {
	case s.HookOf != nil:
		return false
	case !a.Scoped():
		return true
	case c == nil:
		return cluster.StackOf(name, a.Spaces(s.Spec.Labels)...) != ""
	}
	return confine.SeesVolume(&a.ClientRights, name, c.Labels)
}

// Held reports whether a task must stop because one of its volumes is being replaced or copied.
func Held(v DataView, t *cluster.Task) bool {
	return t.Status.State >= cluster.StateAssigned && slices.ContainsFunc(Uses(v, t), func(u Use) bool {
		return u.Volume != nil && u.Volume.Hold != nil && slices.Contains(u.Volume.Hold.Nodes, t.NodeID)
	})
}

// Stopped reports whether no task that may run on one of the nodes has one of the volumes. Nodes that are down do not count.
func Stopped(v DataView, nodes, names []string) bool {
	return !slices.ContainsFunc(nodes, func(id string) bool {
		return !v.Node(id).Down() && slices.ContainsFunc(v.TasksOn(id), func(t *cluster.Task) bool { return t.MayBeAlive() && UsesAny(v, t, names...) })
	})
}

// MustLeave reports whether the tasks of a service cannot stay on a node that is not down. That includes a node which
// has not connected to a new leader yet.
func MustLeave(s *cluster.Service, n *cluster.Node) bool {
	if n.Down() {
		return false
	}
	constraints, err := cluster.ParseConstraints(cluster.ConstraintsOf(s.Spec))
	return n.Draining() || err == nil && !cluster.MatchAll(constraints, n)
}

// Leaving returns the volumes that must move before a task can run where its service should.
func Leaving(v DataView, t *cluster.Task) (from string, names []string) {
	s := v.Service(t.ServiceID)
	for _, u := range Uses(v, t) {
		if !u.Keep {
			continue
		}
		home := Home(v, u.Volume)
		if c := u.Volume.CopyOn(home); c != nil && (from == "" || from == home) && Owns(s, u.Name, c) && MustLeave(s, v.Node(home)) {
			from, names = home, append(names, u.Name)
		}
	}
	return from, names
}

// AwaitsMove reports whether a task goes on running on a node that it must leave, while its data is copied.
func AwaitsMove(v DataView, t *cluster.Task) bool {
	if t.Status.State != cluster.StateRunning {
		return false
	}
	from, _ := Leaving(v, t)
	return from == t.NodeID
}

// Volumes returns "volume A" or "volumes A, B".
func Volumes(names []string) string {
	if len(names) == 1 {
		return "volume " + names[0]
	}
	return "volumes " + strings.Join(names, ", ")
}
