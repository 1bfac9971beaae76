// Package standby keeps a copy of each kept volume on another node, asks for frequent backups, and knows what the loss of
// a node would cost. The leader runs it.
//
// A pass makes a crash-consistent snapshot of volumes on their node, and sends its changes to the standby. Passes are not
// in the log: each leader asks the nodes which standbys they have.
package standby

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Set is the kept volumes of a node that tasks connect, and that one freeze must therefore cover.
type Set struct {
	Volumes  []*cluster.LocalVolume // sorted by name
	Services []*cluster.Service     // that use them
	Unit     *Unit
}

// Unit is the sets that must be recovered on one node, because of the label skep.one-node. Most have only one.
type Unit struct {
	Home     string
	Sets     []*Set
	Services []*cluster.Service // with the other members of their groups
	// Directories are those of the node that the services write to. They have no copy.
	Directories []string

	rules *Rules
}

// partition is a disjoint-set forest of keys.
type partition map[string]string

func (p partition) find(key string) string {
	for p[key] != "" {
		key = p[key]
	}

	return key
}

func (p partition) join(a, b string) {
	if a, b = p.find(a), p.find(b); a != b {
		p[max(a, b)] = min(a, b)
	}
}

func isKept(o *cluster.LocalVolume) bool {
	return o != nil && o.Kept && o.Home != "" && o.Copy != "" && !o.External()
}

// unitsOf returns the kept volumes of a swarm, without those of previews and isolated copies, and the unused ones that were set aside.
func (r *Rules) unitsOf(v store.View) []*Unit {
	users, inSet := usersOf(v)
	inUnit := maps.Clone(inSet)
	for name, services := range users {
		for _, s := range services {
			if group := slot.GroupName(s); group != "" {
				inUnit.join(name, "/"+v.LocalVolume(name).Home+"/"+group) // no volume has such a name
			}
		}
	}

	var all []*Unit
	sets, units := map[string]*Set{}, map[string]*Unit{}
	for _, o := range slices.SortedFunc(slices.Values(store.LocalVolumes.List(v)), byName) {
		isDisposable := store.Stacks.Get(v, v.Seals().OwnerOf(o.Name)).IsDisposable() // both kinds are sealed
		isAside := len(users[o.Name]) == 0 && cluster.FormerName(o.Name) != o.Name
		if !isKept(o) || isDisposable || isAside {
			continue
		}

		unit := units[inUnit.find(o.Name)]
		if unit == nil {
			unit = &Unit{Home: o.Home, rules: r}
			units[inUnit.find(o.Name)], all = unit, append(all, unit)
		}
		for _, s := range users[o.Name] {
			unit.Services = addNew(addNew(unit.Services, s), slot.GroupOf(s, v.Services())...)
		}
		if dir := o.Directory(); dir != "" {
			unit.Directories = addNew(unit.Directories, dir)
			continue
		}

		set := sets[inSet.find(o.Name)]
		if set == nil {
			set = &Set{Unit: unit}
			sets[inSet.find(o.Name)], unit.Sets = set, append(unit.Sets, set)
		}
		set.Volumes, set.Services = append(set.Volumes, o), addNew(set.Services, users[o.Name]...)
	}

	return all
}

func byName(a, b *cluster.LocalVolume) int { return cmp.Compare(a.Name, b.Name) }

// usersOf returns the services of each kept volume, and which volumes a replica has together.
func usersOf(v store.View) (users map[string][]*cluster.Service, together partition) {
	users, together = map[string][]*cluster.Service{}, partition{}
	withVolumes := slices.DeleteFunc(slices.Clone(v.Services()), func(s *cluster.Service) bool { return s.HookOf != nil || !slot.HasVolumes(s) })

	for _, s := range slot.WithReplicaVolumes(v, withVolumes) {
		replicas := [][]slot.Use{slot.FirstUses(v, s)} // also if it has no task
		for _, t := range v.TasksOf(s.ID) {
			if t.Active() && t.Slot > 0 {
				replicas = append(replicas, slot.Uses(v, t))
			}
		}

		for _, uses := range replicas {
			uses = slices.DeleteFunc(uses, func(u slot.Use) bool { return !u.Keep || !isKept(u.Volume) })
			for _, u := range uses {
				users[u.Name] = addNew(users[u.Name], s)
				if u.Volume.Home == uses[0].Volume.Home {
					together.join(u.Name, uses[0].Name)
				}
			}
		}
	}

	for _, o := range store.LocalVolumes.List(v) { // the volumes of a removed service are of one moment when it returns
		if isKept(o) && len(users[o.Name]) == 0 && o.Service != "" {
			together.join(o.Name, "/"+o.Home+"/"+o.Service+"/") // no volume or group has such a name
		}
	}

	return users, together
}

func addNew[T comparable](list []T, more ...T) []T {
	for _, x := range more {
		if !slices.Contains(list, x) {
			list = append(list, x)
		}
	}

	return list
}

// Names returns the names of the volumes.
func (s *Set) Names() (names []string) {
	for _, o := range s.Volumes {
		names = append(names, o.Name)
	}

	return names
}

// key identifies the set with its present data.
func (s *Set) key() string {
	var parts []string
	for _, o := range s.Volumes {
		parts = append(parts, o.Name+"/"+o.Copy)
	}

	return strings.Join(parts, " ")
}

// Standbys returns what the standbys of the set are of.
func (s *Set) Standbys() (all []datacall.Standby) {
	for _, o := range s.Volumes {
		x := datacall.Standby{TransferVolume: cluster.TransferVolume{Name: o.Name, ID: o.IDOn(o.Home)}, Copy: o.Copy, Source: o.Home}
		if c := o.CopyOn(o.Home); c != nil {
			x.Labels = c.Labels
		}
		all = append(all, x)
	}

	return all
}

// IsLost reports whether tasks cannot have the set because its node is down, or lacks one of its volumes.
func (s *Set) IsLost(v store.View) bool {
	return v.Node(s.Unit.Home).Down() || slices.ContainsFunc(s.Volumes, (*cluster.LocalVolume).Missing)
}

// isPresent reports whether the node is up and has the volumes, and nothing holds them.
func (s *Set) isPresent(v store.View) bool {
	absent := func(o *cluster.LocalVolume) bool { return o.State() != cluster.VolumePresent }
	return v.Node(s.Unit.Home).Up() && !slices.ContainsFunc(s.Volumes, absent)
}

// exemption returns the user's choice because of which the set gets no passes, or "". It must not depend on what the
// volumes contain, since tasks write that.
func (s *Set) exemption() string {
	for _, service := range s.Services {
		o := service.Options()
		if o.BackupCommand != nil {
			return "service " + service.Spec.Name + " is backed up by a dump"
		}
		if o.BackupMethod == labels.BackupStop {
			return fmt.Sprintf("service %s has the label %s=%s", service.Spec.Name, labels.BackupMethod, labels.BackupStop)
		}
	}

	return ""
}

// volatileVolumes returns the names of the volumes whose server has its newest writes only in memory.
func (s *Set) volatileVolumes() (names []string) {
	for _, o := range s.Volumes {
		if c := o.CopyOn(o.Home); c != nil && c.Volatile {
			names = append(names, o.Name)
		}
	}

	return names
}

// isOff reports whether one of the set's services has a label with false.
func (s *Set) isOff(label func(*labels.Options) *bool) bool {
	return slices.ContainsFunc(s.Services, func(x *cluster.Service) bool { return labels.IsOff(label(x.Options())) })
}

func (s *Set) wantsStandby() bool {
	return s.exemption() == "" && !s.isOff(func(o *labels.Options) *bool { return o.Standby })
}

func (s *Set) wantsFrequentBackups() bool {
	return s.exemption() == "" && !s.isOff(func(o *labels.Options) *bool { return o.BackupFrequent })
}

// backedUpBy returns the fewest services whose backups have all volumes of the set, those with a schedule first.
func (s *Set) backedUpBy(v store.View) (services []*cluster.Service) {
	rank := func(x *cluster.Service) int { return min(len(x.Options().Backup), 1) }
	left := s.Names()

	for _, x := range slices.SortedStableFunc(slices.Values(s.Services), func(a, b *cluster.Service) int { return rank(b) - rank(a) }) {
		if target := v.Target(x.Options().BackupTarget); target == nil || target.ReadOnly || !slot.HasBackups(v, x) {
			continue
		}

		before := len(left)
		if left = slices.DeleteFunc(left, func(name string) bool { return slot.SlotWith(v, x, name) > 0 }); len(left) < before {
			services = append(services, x)
		}
	}

	return services
}

// suits reports whether the unit's services may run on a node.
func (u *Unit) suits(n *cluster.Node) bool {
	return n.ID != u.Home && !slices.ContainsFunc(u.Services, func(s *cluster.Service) bool { return !u.rules.Suits(s.Spec, n) })
}

// asksForAutomatic reports whether labels ask for an automatic recovery of the unit. A false outweighs a true.
func (u *Unit) asksForAutomatic(v store.View) bool {
	asks := false
	if c := v.Cluster(); c != nil && c.Spec != nil && c.Spec.Labels[labels.AutoRecover] != "" {
		asks = !labels.IsOff(labels.Parse(c.Spec.Labels).AutoRecover)
	}

	for _, s := range u.Services {
		label := s.Options().AutoRecover
		if labels.IsOff(label) {
			return false
		}
		asks = asks || label != nil
	}

	return asks && len(u.Services) > 0
}

// automaticObstacle returns why the unit cannot be recovered automatically, whatever its standbys are. It returns "" if it can.
func (u *Unit) automaticObstacle(v store.View) string {
	managers := 0
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			managers++
		}
	}

	switch {
	case managers < 3:
		return "an automatic recovery needs three managers"
	case len(u.Directories) > 0:
		return "an automatic recovery cannot bring back the directory " + u.Directories[0]
	case slices.ContainsFunc(u.Sets, func(s *Set) bool { return !s.wantsStandby() }):
		return "an automatic recovery needs a standby of all volumes that must be on one node"
	}

	return ""
}

func (u *Unit) isAutomatic(v store.View) bool {
	return u.asksForAutomatic(v) && u.automaticObstacle(v) == ""
}
