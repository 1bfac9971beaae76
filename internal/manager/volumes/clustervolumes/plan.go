// Package clustervolumes manages cluster volumes through CSI plugins: it creates them, publishes them to
// the nodes whose tasks use them, unpublishes them afterwards, and deletes them. The leader runs
// it and calls the plugins on its own host. It writes only the state of volumes. Package schedule
// decides which task uses which volume.
package clustervolumes

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// operation is an operation of a plugin.
type operation string

const (
	create    operation = "create"
	remove    operation = "delete"
	publish   operation = "publish"
	unpublish operation = "unpublish"
)

// call is an operation on a volume. node is empty if it does not concern a node.
type call struct {
	operation operation
	volume    *cluster.Volume
	node      string
}

// name identifies a call.
func (c call) name() string { return string(c.operation) + "/" + c.node + "/" + c.volume.ID }

// users has the tasks that use each volume, by the ids of volume and task.
type users map[string]map[string]*cluster.Task

// follow updates users after a change of a task.
func (u users) follow(t *cluster.Task, gone bool) {
	for _, id := range t.Volumes {
		if gone || t.Status.State < cluster.StateAssigned || t.Status.State.Terminal() {
			if delete(u[id], t.ID); len(u[id]) == 0 {
				delete(u, id)
			}
			continue
		}
		if u[id] == nil {
			u[id] = map[string]*cluster.Task{}
		}
		u[id][t.ID] = t
	}
}

// at returns the nodes with tasks that use a volume. The value is true if one of them should keep
// running.
func (u users) at(id string) map[string]bool {
	nodes := map[string]bool{}
	for _, t := range u[id] {
		nodes[t.NodeID] = nodes[t.NodeID] || t.Desired <= cluster.StateRunning
	}
	return nodes
}

// Plan returns writes to volumes, and the next calls to plugins.
func Plan(v store.View, u users) (todo reconcile.Todo, calls []call) {
	for _, o := range store.Volumes.List(v) {
		updated := *o
		updated.Published = states(v, o, u.at(o.ID))
		if !slices.EqualFunc(updated.Published, o.Published, func(a, b cluster.Publication) bool { return a.NodeID == b.NodeID && a.State == b.State }) {
			todo.Add(store.Volumes.Update(&updated))
			continue // this write starts another pass
		}
		calls = append(calls, next(o)...)
	}
	return todo, calls
}

// states returns where a volume should be published, and the state of each publication. wanted is the result of
// users.at.
func states(v store.View, o *cluster.Volume, wanted map[string]bool) (out []cluster.Publication) {
	for _, p := range o.Published {
		runs, used := wanted[p.NodeID]
		switch {
		case p.State == volume.StatePendingUnpublish: // the unpublishing must finish, even if a task needs the volume again
		case !used:
			p.State = volume.StatePendingUnpublish
		case p.State == volume.StatePublished && !runs:
			p.State = volume.StatePendingNodeUnpublish
		case p.State == volume.StatePendingNodeUnpublish && runs:
			p.State = volume.StatePublished
		}
		out = append(out, p)
	}
	if o.Info == nil || o.PendingDelete {
		return out
	}
	for _, id := range slices.Sorted(maps.Keys(wanted)) {
		singleNode := o.Spec.ClusterVolumeSpec.AccessMode.Scope != volume.ScopeMultiNode
		plugin := v.Node(id).PluginAt(o.Spec.Driver)
		// Skip nodes that have a publication or lack the plugin. A single-node volume waits until no other node has it.
		if o.At(id) != nil || plugin == nil || singleNode && len(out) > 0 {
			continue
		}
		out = append(out, cluster.Publication{NodeID: id, PluginNode: plugin.NodeID, State: volume.StatePending})
	}
	return out
}

// next returns the next calls for a volume. Unpublishing comes first, since it may be necessary
// for publishing.
func next(o *cluster.Volume) (calls []call) {
	for _, d := range []struct {
		op operation
		in volume.PublishState
	}{{unpublish, volume.StatePendingUnpublish}, {publish, volume.StatePending}} {
		for _, p := range o.Published {
			if p.State == d.in {
				calls = append(calls, call{d.op, o, p.NodeID})
			}
		}
	}
	switch {
	case o.PendingDelete && len(o.Published) == 0:
		calls = append(calls, call{operation: remove, volume: o})
	case o.Info == nil && !o.PendingDelete:
		calls = append(calls, call{operation: create, volume: o})
	}
	return calls
}

// after returns a volume after a successful call, or nil if the call has deleted it.
func after(o *cluster.Volume, c call, info *volume.Info, context map[string]string) *cluster.Volume {
	updated := *o
	updated.Err, updated.Published = "", slices.Clone(o.Published)
	switch c.operation {
	case remove:
		return nil
	case create:
		updated.Info = info
	case publish:
		if p := updated.At(c.node); p != nil && p.State == volume.StatePending {
			p.State, p.Context = volume.StatePublished, context
		}
	case unpublish:
		updated.Published = slices.DeleteFunc(updated.Published, func(p cluster.Publication) bool { return p.NodeID == c.node })
	}
	return &updated
}
