package moves

import (
	"cmp"
	"maps"
	"regexp"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Record returns the writes that store the volumes of a node.
func Record(v store.View, n *cluster.Node, report nodeapi.VolumeReport) (todo reconcile.Todo) {
	reported, removed := map[string]nodeapi.ReportedVolume{}, map[string]bool{}
	for _, r := range report.Volumes {
		if _, twice := reported[r.Name]; cluster.ValidVolumeName(r.Name) && !twice {
			reported[r.Name] = r
		}
	}
	for _, id := range report.Removed {
		removed[id] = true
	}
	names := slices.Collect(maps.Keys(reported))
	for _, o := range store.LocalVolumes.List(v) {
		if o.CopyOn(n.ID) != nil || o.Home == n.ID {
			names = append(names, o.Name)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		old, o := v.EditVolume(name), v.EditVolume(name)
		r, present := reported[name]
		if c := o.CopyOn(n.ID); o.Home == n.ID && !o.Blocked() {
			if c != nil && o.Kept {
				o.Copy = cmp.Or(o.Copy, c.ID)
			}
			// Only the removal of a kept volume by its name gives it up. Otherwise it is missing.
			if removed[cluster.FirstVolumeID(name, o.Copy)] || c != nil && !present && (!o.Kept || o.Copy == "") {
				giveUp(o)
			}
		}
		if present {
			recordCopy(v, n, o, r)
		} else {
			o.Copies = slices.DeleteFunc(o.Copies, onNode(n.ID))
		}
		if o.Home != old.Home || o.Replica != old.Replica || !sameCopy(o.CopyOn(n.ID), old.CopyOn(n.ID)) {
			todo.Add(store.PutVolume(o))
		}
	}
	return todo
}

// recordCopy puts a reported volume into its record.
func recordCopy(v store.View, n *cluster.Node, o *cluster.LocalVolume, r nodeapi.ReportedVolume) {
	c := cluster.VolumeCopy{
		NodeID: n.ID, Hostname: n.Hostname(), ID: r.ID, Kept: r.Kept, Named: r.Named, Labels: cluster.OwnerLabels(r.Labels), External: r.External,
		Empty: r.Empty, Written: printable(r.Written),
		Conflict: r.Conflict,
	}
	c.Conflict.File, c.Conflict.Dir = printable(c.Conflict.File), printable(c.Conflict.Dir)
	if validID.MatchString(r.VolumeID) { // it becomes a tag of snapshots
		c.VolumeID = r.VolumeID
	}
	if validID.MatchString(r.SealedBy) {
		c.SealedBy = r.SealedBy
	}
	if validDatabase.MatchString(r.Database) { // clients print it
		c.Database, c.DatabaseVersion, c.Volatile = r.Database, r.DatabaseVersion, r.Volatile
	}
	o.Copies = append(slices.DeleteFunc(o.Copies, onNode(n.ID)), c)
	rejoin(v, o)
	if o.Replica == nil && r.Replica != nil && runsReplica(v, n, r.Replica) {
		o.Replica = r.Replica
	}
}

// printable returns the name of a file that a container has chosen, fit for messages.
func printable(name string) string { return sanitize.Shorten(sanitize.Line(name), 200) }

var (
	validID       = regexp.MustCompile(`^[a-z0-9]{1,64}$`)
	validDatabase = regexp.MustCompile(`^[\w ]{1,32}$`)
)

// runsReplica reports whether a node has or had a task of a replica. Any other node could attract that replica with a volume.
func runsReplica(v store.View, n *cluster.Node, r *cluster.ReplicaMount) bool {
	s := v.ServiceByName(r.Service)
	return s != nil && slices.ContainsFunc(v.TasksOn(n.ID), func(t *cluster.Task) bool {
		return t.ServiceID == s.ID && t.Number() == r.Slot
	})
}

func sameCopy(a, b *cluster.VolumeCopy) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.ID == b.ID && a.VolumeID == b.VolumeID && a.Kept == b.Kept && a.Named == b.Named && a.SealedBy == b.SealedBy && a.Hostname == b.Hostname &&
		a.External == b.External && a.Database == b.Database && a.Empty == b.Empty && a.Written == b.Written && a.Conflict.At.Equal(b.Conflict.At) &&
		a.DatabaseVersion == b.DatabaseVersion && a.Volatile == b.Volatile && maps.Equal(a.Labels, b.Labels)
}

// Forget returns the write for a user's removal of a volume from a node that has left the swarm or has lost the volume.
func Forget(v store.View, volume, nodeID string) store.Change {
	o := v.EditVolume(volume)
	o.Copies = slices.DeleteFunc(o.Copies, onNode(nodeID))
	if o.Home == nodeID {
		giveUp(o)
	}
	return store.PutVolume(o)
}

func onNode(id string) func(cluster.VolumeCopy) bool {
	return func(c cluster.VolumeCopy) bool { return c.NodeID == id }
}
