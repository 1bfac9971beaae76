package cluster

import (
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
)

// Volume is a cluster volume of a CSI plugin. Users write Spec. Package clustervolumes writes the other
// fields.
type Volume struct {
	ID string
	Meta
	Spec        *volume.CreateRequest // ClusterVolumeSpec and its AccessMode are set
	SpecVersion uint64                // version in which Spec was written
	// Info is the plugin's description of the volume, or nil before it was created.
	Info      *volume.Info  `json:",omitempty"`
	Published []Publication `json:",omitempty"`
	// Err is the last error of the plugin.
	Err string `json:",omitempty"`
	// PendingDelete means that users have removed the volume. It is deleted when nothing uses it.
	PendingDelete bool `json:",omitempty"`
}

// Publication is the state of a volume on a node.
type Publication struct {
	NodeID string
	// PluginNode is the plugin's id of the node. It is stored because the node may be removed
	// first.
	PluginNode string
	State      volume.PublishState
	Context    map[string]string `json:",omitempty"` // data that the plugin needs for later calls
}

// Usable reports whether new tasks can use the volume.
func (v *Volume) Usable() bool {
	return v != nil && v.Info != nil && !v.PendingDelete && v.Spec.ClusterVolumeSpec.Availability == volume.AvailabilityActive
}

// Withdrawn reports whether tasks must stop using the volume.
func (v *Volume) Withdrawn() bool {
	return v == nil || v.PendingDelete || v.Spec.ClusterVolumeSpec.Availability == volume.AvailabilityDrain
}

// At returns the publication on a node, or nil.
func (v *Volume) At(nodeID string) *Publication {
	for i := range v.Published {
		if v.Published[i].NodeID == nodeID {
			return &v.Published[i]
		}
	}
	return nil
}

// GroupPrefix begins the source of a mount that names a group of cluster volumes.
const GroupPrefix = "group:"

// VolumeMounts returns the mounts of cluster volumes, in the order of Task.Volumes.
func VolumeMounts(c *swarm.ContainerSpec) (all []mount.Mount) {
	if c == nil {
		return nil
	}
	for _, m := range c.Mounts {
		if m.Type == mount.TypeCluster {
			all = append(all, m)
		}
	}
	return all
}

// PluginAt returns a CSI plugin of the node, or nil if there is none with this name.
func (n *Node) PluginAt(name string) *swarm.NodeCSIInfo {
	if n == nil || n.Description == nil {
		return nil
	}
	for i := range n.Description.CSIInfo {
		if SamePlugin(n.Description.CSIInfo[i].PluginName, name) {
			return &n.Description.CSIInfo[i]
		}
	}
	return nil
}
