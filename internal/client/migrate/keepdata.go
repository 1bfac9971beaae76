package migrate

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
)

// keeping says how the migrated swarm keeps data.
//
// In Docker, tasks on two nodes may have different data under one name. A kept volume has one home, so the swarm's
// default would lead one of these tasks to the data of the other.
type keeping struct {
	// split has the volumes that the default would keep, although tasks use them on several nodes. If there are none,
	// the swarm keeps data by default.
	split []string
	// labelled has the services that get the label skep.keep-data in place of that default.
	labelled []string
}

// keeping returns how the swarm keeps data.
func (inv *inventory) keeping() (k keeping) {
	nodesOf, volumesOf, own := map[string]map[string]bool{}, map[string][]string{}, map[string]bool{}
	for _, s := range inv.Services {
		for _, m := range cluster.NamedVolumes(&s.Spec) {
			for _, p := range s.Replicas {
				name := cluster.VolumeName(m.Source, &cluster.Service{Spec: &s.Spec}, &cluster.Task{Slot: p.Slot}, nil)
				isElsewhere := func(v volume.Volume) bool { return v.Name == name && !onDisk(v) }
				if n := inv.node(p.Node); name == "" || n == nil || slices.ContainsFunc(n.Volumes, isElsewhere) {
					continue
				}
				if nodesOf[name] == nil {
					nodesOf[name] = map[string]bool{}
				}
				nodesOf[name][p.Node], volumesOf[s.Spec.Name] = true, append(volumesOf[s.Spec.Name], name)
				own[name] = own[name] || p.Slot > 0 && (len(s.Replicas) == 1 || slotTemplate.MatchString(m.Source))
			}
		}
	}
	k.split = only(slices.Sorted(maps.Keys(nodesOf)), func(name string) bool { return own[name] && len(nodesOf[name]) > 1 })
	for _, s := range only(inv.Services, func(s *service) bool { return len(k.split) > 0 && s.Spec.Mode.Replicated != nil }) {
		names := volumesOf[s.Spec.Name]
		if len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return !own[name] || len(nodesOf[name]) > 1 }) {
			k.labelled = append(k.labelled, s.Spec.Name)
		}
	}
	return k
}

func (r *report) reviewKeeping(k keeping) {
	const effect = "a replica with a volume of its own runs only where that volume is, and waits while its node is down. " +
		"Until `migrate finish` such volumes cannot move, so a drain leaves their replicas running."
	if len(k.split) == 0 {
		add(&r.differs, "Services keep their data: %s", effect)
		return
	}
	add(&r.differs, "Services do not keep their data by default, because tasks on several nodes have different data under one name: %s. "+
		"A task that starts on another node is without its data. Give these volumes different names, then run "+
		"`skep swarm update --keep-data`.", strings.Join(k.split, ", "))
	if len(k.labelled) > 0 {
		add(&r.differs, "The label skep.keep-data is added to %s: %s", strings.Join(k.labelled, ", "), effect)
	}
}
