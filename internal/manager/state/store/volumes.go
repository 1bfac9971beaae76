package store

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// WantedVolume returns what the plugin of a volume needs to know, including its secrets. If nodeID
// is set, it includes how the volume is published there.
func (v View) WantedVolume(o *cluster.Volume, nodeID string) *nodeapi.WantedVolume {
	spec := o.Spec.ClusterVolumeSpec
	w := &nodeapi.WantedVolume{ID: o.ID, Name: o.Spec.Name, Labels: o.Spec.Labels, Driver: o.Spec.Driver, Access: *spec.AccessMode}
	if o.Info != nil {
		w.PluginID, w.Context = o.Info.VolumeID, o.Info.VolumeContext
	}
	if at := o.At(nodeID); at != nil {
		w.Node, w.Published = at.PluginNode, at.Context
	}
	for _, ref := range spec.Secrets {
		if s := Secrets.Get(v, ref.Secret); s != nil {
			if w.Secrets == nil {
				w.Secrets = map[string]string{}
			}
			w.Secrets[ref.Key] = string(s.Spec.Data)
		}
	}
	return w
}
