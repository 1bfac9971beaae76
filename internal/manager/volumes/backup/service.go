package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TargetOf returns the target of a service, or nil.
func TargetOf(v store.View, s *cluster.Service) *cluster.BackupTarget {
	return v.Target(s.Options().BackupTarget)
}

// OfService returns the runs that back up a service: a dump for each replica if it has a dump command, and a copy of each
// set of volumes on a node that no dump stands for. A replica without a node also gets a run, which fails at its start and
// so reports the reason.
func OfService(v store.View, s *cluster.Service, target *cluster.BackupTarget) (runs []*cluster.Backup) {
	for _, t := range replicas(v, s) {
		mounts := slot.Coverage(v, t)
		b := cluster.Backup{
			Kind: cluster.BackupVolumes, Target: target.Name, Repository: cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels),
			Service: s.Spec.Name, Labels: cluster.OwnerLabels(s.Spec.Labels), Slot: slotOf(v, t), Uncovered: uncovered(mounts),
			NodeID: slot.DataNode(v, t), Volumes: volumesOf(v, s, t),
		}
		if s.Options().BackupCommand != nil {
			dump := b
			dump.Kind, dump.NodeID, dump.Volumes, dump.Dumped = cluster.BackupDump, t.NodeID, nil, dumpedOf(v, s, t)
			dump.Spare = len(mounts) > 0 && !slices.ContainsFunc(mounts, func(d slot.DataMount) bool { return d.Cover != slot.ByCopy })
			b.Volumes = slices.DeleteFunc(b.Volumes, func(x cluster.TransferVolume) bool {
				return !slices.ContainsFunc(mounts, func(d slot.DataMount) bool { return d.Use.Name == x.Name && d.Cover == slot.ByCopy })
			})
			if runs = append(runs, &dump); len(b.Volumes) == 0 {
				continue
			}
		}
		if len(b.Volumes)+len(b.Uncovered) == 0 && slot.HasCopies(s) && len(cluster.NamedVolumes(s.Spec)) == 0 {
			continue // it has written nothing yet
		}
		if !slices.ContainsFunc(runs, func(other *cluster.Backup) bool { return hasSameVolumes(other, &b) }) {
			runs = append(runs, &b)
		}
	}
	return runs
}

// hasSameVolumes reports whether two runs would store the same, as those of replicas that share their volumes do.
func hasSameVolumes(a, b *cluster.Backup) bool {
	sameName := func(x, y cluster.TransferVolume) bool { return x.Name == y.Name }
	return a.Kind == b.Kind && a.NodeID == b.NodeID && slices.EqualFunc(a.Volumes, b.Volumes, sameName)
}

// replicas returns the current task of each replica. For a service without tasks it returns placeholders for slot 1, and
// for the other slots that have kept volumes.
func replicas(v store.View, s *cluster.Service) (tasks []*cluster.Task) {
	for _, pl := range slot.Places(v.TasksOf(s.ID)) {
		t := pl.Tasks[len(pl.Tasks)-1]
		if i := slices.IndexFunc(pl.Wanted(), (*cluster.Task).MayBeAlive); i >= 0 {
			t = pl.Wanted()[i]
		}
		if t.Desired != cluster.StateRemove {
			tasks = append(tasks, t)
		}
	}
	if len(tasks) > 0 {
		return tasks
	}
	slots := map[int]bool{1: true}
	for _, o := range store.LocalVolumes.List(v) {
		if o.Kept && o.Service == s.Spec.Name {
			slots[max(1, slot.SlotWith(v, s, o.Name))] = true
		}
	}
	for _, n := range slices.Sorted(maps.Keys(slots)) {
		tasks = append(tasks, &cluster.Task{ServiceID: s.ID, SpecVersion: s.SpecVersion, Slot: n})
	}
	return tasks
}

// slotOf returns the name of a task's replica: its slot number, or the name of its node for a global service.
func slotOf(v store.View, t *cluster.Task) string {
	if t.Slot == 0 {
		return slot.NodeName(v, nil, t.NodeID)
	}
	return strconv.Itoa(t.Slot)
}

// volumesOf returns the service's own volumes on the node with the data of a replica.
func volumesOf(v store.View, s *cluster.Service, t *cluster.Task) (volumes []cluster.TransferVolume) {
	nodeID := slot.DataNode(v, t)
	for _, u := range slot.Uses(v, t) {
		if !slot.Copyable(s, t, u, nodeID) {
			continue
		}
		x := cluster.TransferVolume{Name: u.Name}
		if c := u.Volume.CopyOn(nodeID); c != nil { // or the node has yet to report the volume
			if x.ID, x.Labels = u.Volume.IDOn(nodeID), c.Labels; u.Volume.Replica != nil {
				x.Target = u.Target
			}
		}
		volumes = append(volumes, x)
	}
	slices.SortFunc(volumes, func(a, b cluster.TransferVolume) int { return cmp.Compare(a.Name, b.Name) })
	return volumes
}

// dumpedOf returns the name and id of the volume that the dump of a replica stands for, or nil.
func dumpedOf(v store.View, s *cluster.Service, t *cluster.Task) []cluster.TransferVolume {
	name := slot.DumpedVolume(slot.Coverage(v, t))
	for _, x := range volumesOf(v, s, t) {
		if x.Labels = nil; x.Name == name {
			return []cluster.TransferVolume{x}
		}
	}
	return nil
}

// maxUncovered is how many mounts a backup names as not covered.
const maxUncovered = 10

// uncovered describes the mounts that are in no backup.
func uncovered(mounts []slot.DataMount) (found []string) {
	for _, d := range mounts {
		if d.Cover == slot.NotCovered {
			found = append(found, d.Description)
		}
	}
	if len(found) > maxUncovered {
		found = append(found[:maxUncovered], fmt.Sprintf("%d more", len(found)-maxUncovered))
	}
	return found
}
