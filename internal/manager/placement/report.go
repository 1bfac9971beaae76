package placement

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/store"
)

// Record returns the writes that store the volumes of a node.
func Record(v store.View, n *cluster.Node, volumes []cluster.ReportedVolume) (todo reconcile.Todo) {
	reported := map[string]bool{}
	for _, r := range volumes {
		if !cluster.ValidVolumeName(r.Name) || reported[r.Name] {
			continue
		}
		reported[r.Name] = true
		c := cluster.VolumeCopy{NodeID: n.ID, Hostname: n.Hostname(), ID: r.ID, Labels: cluster.OwnerLabels(r.Labels), External: r.External}
		old := v.LocalVolume(r.Name).CopyOn(n.ID)
		if old != nil && old.ID == c.ID && old.Hostname == c.Hostname && old.External == c.External && maps.Equal(old.Labels, c.Labels) {
			continue
		}
		o := v.EditVolume(r.Name)
		if home := o.CopyOn(o.Home); home != nil && home.ID == c.ID && v.Node(o.Home) == nil { // its host has joined again
			o.Copies = slices.DeleteFunc(o.Copies, onNode(o.Home))
			o.Home = n.ID
		}
		o.Copies = append(slices.DeleteFunc(o.Copies, onNode(n.ID)), c)
		todo.Add(store.PutVolume(o))
	}
	for _, old := range store.LocalVolumes.List(v) {
		if !reported[old.Name] && old.CopyOn(n.ID) != nil {
			todo.Add(Forget(v, old.Name, n.ID))
		}
	}
	return todo
}

// Forget returns the write for a volume that is no longer on a node.
func Forget(v store.View, volume, nodeID string) store.Change {
	o := v.EditVolume(volume)
	o.Copies = slices.DeleteFunc(o.Copies, onNode(nodeID))
	if o.Home == nodeID && o.Hold == nil { // a user has deleted the data
		o.Home, o.Left, o.Kept = o.Left, "", false
	}
	return store.PutVolume(o)
}

func onNode(id string) func(cluster.VolumeCopy) bool {
	return func(c cluster.VolumeCopy) bool { return c.NodeID == id }
}
