package slot

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// GroupView is the part of store.View that the rules about groups need.
type GroupView interface {
	DataView
	Services() []*cluster.Service
	TasksOf(serviceID string) []*cluster.Task
}

// Group is the services of a stack that have the same value of the label skep.one-node, and so run on one node.
type Group []*cluster.Service

// GroupName identifies the group of a service in the swarm. It returns "" if the service is nil or in no group.
func GroupName(s *cluster.Service) string {
	if s == nil || s.Options().OneNode == "" || s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
		return ""
	}
	return s.Spec.Labels[cluster.LabelStack] + "/" + s.Options().OneNode
}

// InGroup reports whether a service is a member of a group.
func InGroup(s *cluster.Service) bool { return GroupName(s) != "" }

// GroupOf returns the members of a service's group among services, or nil if it is in none.
func GroupOf(s *cluster.Service, services []*cluster.Service) Group {
	name := GroupName(s)
	if name == "" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(services), func(other *cluster.Service) bool {
		return other.Options().OneNode != s.Options().OneNode || GroupName(other) != name
	})
}

// Groups returns the groups among services, in the order of their first members.
func Groups(services []*cluster.Service) (all []Group) {
	index := map[string]int{}
	for _, s := range services {
		name := GroupName(s)
		if i, found := index[name]; found {
			all[i] = append(all[i], s)
		} else if name != "" {
			index[name], all = len(all), append(all, Group{s})
		}
	}
	return all
}

// MustLeave reports whether a drain or the constraints of a member exclude a node that is not down.
func (g Group) MustLeave(n *cluster.Node) bool {
	return slices.ContainsFunc(g, func(s *cluster.Service) bool { return MustLeave(s, n) })
}

// GroupData is the kept data that a group has on one node.
type GroupData struct {
	NodeID  string
	Movable []string // names of volumes
	// Fixed are the volumes that the group cannot take along: directories of the node, volumes of other services, and
	// those that the node has not reported yet.
	Fixed []string
}

// Data returns the nodes with the group's kept data. The first is the group's node: if possible one that it can use, then
// the one with the most fixed volumes, then the one with the most volumes.
func (g Group) Data(v GroupView) (all []GroupData) {
	seen := map[string]bool{}
	for _, s := range g {
		for _, u := range serviceUses(v, s) {
			home := Home(v, u.Volume)
			if !u.Keep || home == "" || seen[u.Name] || u.Volume.Missing() {
				continue
			}
			seen[u.Name] = true
			i := slices.IndexFunc(all, func(d GroupData) bool { return d.NodeID == home })
			if i < 0 {
				i, all = len(all), append(all, GroupData{NodeID: home})
			}
			c, owner := u.Volume.CopyOn(home), v.ServiceByName(u.Volume.Service)
			if c == nil || u.Volume.Directory() != "" || !Owns(s, u.Name, c) || u.Follows && owner != nil && GroupName(owner) != GroupName(s) {
				all[i].Fixed = append(all[i].Fixed, u.Name)
			} else {
				all[i].Movable = append(all[i].Movable, u.Name)
			}
		}
	}
	rank := func(d GroupData) int {
		if n := v.Node(d.NodeID); n.Down() {
			return 2
		} else if g.MustLeave(n) {
			return 1
		}
		return 0
	}
	slices.SortFunc(all, func(a, b GroupData) int {
		return cmp.Or(rank(a)-rank(b), len(b.Fixed)-len(a.Fixed), len(b.Movable)-len(a.Movable), cmp.Compare(a.NodeID, b.NodeID))
	})
	return all
}

// serviceUses returns the volumes of a service's active tasks, and those that its next task will have.
func serviceUses(v GroupView, s *cluster.Service) []Use {
	all := FirstUses(v, s)
	for _, t := range v.TasksOf(s.ID) {
		if t.Active() {
			all = append(all, Uses(v, t)...)
		}
	}
	return all
}

// AwaitsGroup reports whether a task goes on running on a drained node because the data of its group is still there.
func AwaitsGroup(v GroupView, t *cluster.Task) bool {
	s := v.Service(t.ServiceID)
	if t.Status.State != cluster.StateRunning || !InGroup(s) {
		return false
	}
	data := GroupOf(s, v.Services()).Data(v)
	return len(data) > 0 && data[0].NodeID == t.NodeID
}
