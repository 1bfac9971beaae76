package slot

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Home returns the node that has the data of a volume, or "" if there is none or several have some. o may be nil.
//
// A node that has been chosen counts before it has reported the volume, unless it is certain that it has none.
func Home(v DataView, o *cluster.LocalVolume) string {
	switch {
	case o == nil:
		return ""
	case o.Home == "" && len(o.Copies) == 1:
		return o.Copies[0].NodeID
	case o.Home == "" || o.Copy != "" || o.CopyOn(o.Home) != nil || o.Hold != nil || !v.Node(o.Home).Up():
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
	case slices.Contains(a.Volumes, name) && !a.OwnsUnambiguousName(name): // lent, and the name may be that of a longer stack
		return c != nil && a.Owns(c.Labels)
	case c == nil:
		return cluster.StackOf(name, a.Spaces(s.Spec.Labels)...) != ""
	}
	return confine.OwnsVolume(&a.ClientRights, &volume.Volume{Name: name, Labels: c.Labels})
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
		home := Home(v, u.Volume)
		// The constraints of a service that only follows a volume do not move it.
		if !u.Keep || u.Volume.Missing() || u.Follows && (v.Node(home) == nil || !v.Node(home).Draining()) {
			continue
		}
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

// MissingReason says that a kept volume is not on its node, and what users can do. backup may be nil.
func MissingReason(v DataView, o *cluster.LocalVolume, backup *cluster.Backup) string {
	node := NodeName(v, o, o.Home)
	if dir := o.Directory(); dir != "" {
		return fmt.Sprintf("node %s has lost its record of the directory %s. If the directory is intact, run "+
			"'skep volume move --existing %s %[1]s'", node, dir, o.Name)
	}
	if o.CopyOn(o.Home) != nil {
		return fmt.Sprintf("its volume %s on node %s has been replaced by another one. Mount the right disk there%s, or go on with "+
			"the present data with 'skep volume move --existing %[1]s %[2]s'", o.Name, node, restoreAdvice(backup))
	}
	return fmt.Sprintf("its volume %s is missing on node %s. Mount its disk there%s, or start empty with "+
		"'skep volume move --empty %[1]s %[2]s'", o.Name, node, restoreAdvice(backup))
}

// restoreAdvice returns the part of a list of remedies that names the last backup of a volume. backup may be nil.
func restoreAdvice(backup *cluster.Backup) string {
	if backup == nil {
		return " (it has no backup)"
	}
	return fmt.Sprintf(", restore the backup of %s with 'skep backup restore %.12s'", backup.Started.UTC().Format(cluster.BackupTime), backup.ID)
}

// MayResume reports whether a task was given up only because its node was down, and its successor can only run on that
// same node. Such a task is not stopped, and is wanted again when the node returns.
func MayResume(v DataView, t *cluster.Task) bool {
	s := v.Service(t.ServiceID)
	if t.Desired != cluster.StateShutdown || t.Status.State != cluster.StateRunning || t.Rejected != "" || s == nil || cluster.Job(s.Spec) {
		return false
	}
	// A successor is told to run before its predecessor has ended only if that one's node is down. It has the spec that
	// was current then, and a fixed address may have passed to it.
	follows := func(next *cluster.Task) bool {
		return next.Desired == cluster.StateRunning && next.NodeID == "" && next.CreatedAt.After(t.CreatedAt) && next.SpecVersion == s.SpecVersion &&
			compareSpecs(s.Spec, v.SpecOf(t.ServiceID, t.SpecVersion).Spec) == specSame && s.Spec.Labels[labels.IP] == ""
	}
	if !slices.ContainsFunc(v.TasksAt(t.ServiceID, t.Key()), follows) || v.Node(t.NodeID) == nil {
		return false
	}
	kept := slices.DeleteFunc(Uses(v, t), func(u Use) bool { return !u.Keep })
	return len(kept) > 0 && !slices.ContainsFunc(kept, func(u Use) bool {
		return Home(v, u.Volume) != t.NodeID || u.Volume.Blocked() || u.Volume.Missing()
	})
}

// LacksData reports whether a volume that a task keeps is missing.
func LacksData(v DataView, t *cluster.Task) bool {
	return slices.ContainsFunc(Uses(v, t), func(u Use) bool { return u.Keep && u.Volume.Missing() })
}
