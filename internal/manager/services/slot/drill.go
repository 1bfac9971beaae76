package slot

import (
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// DrillView is the part of the state that DrillObstacle needs.
type DrillView interface {
	DataView
	Network(id string) *cluster.Network
}

// DrillObstacle returns why a task does not start in a drill, or "".
func DrillObstacle(v DrillView, t *cluster.Task) string {
	if outside := outsideMounts(v, t); len(outside) > 0 {
		return "in a drill it could write to the real swarm's storage through " + strings.Join(outside, ", ") +
			". Mount that read-only, or a local volume in its place"
	}

	isHost := func(at swarm.NetworkAttachmentConfig) bool {
		n := v.Network(at.Target)
		return at.Target == network.NetworkHost || n != nil && n.Driver() == network.NetworkHost
	}
	spec := v.SpecOf(t.ServiceID, t.SpecVersion).Spec
	if spec.Name != cluster.GatewayService && slices.ContainsFunc(spec.TaskTemplate.Networks, isHost) {
		return "in a drill it could reach the internet through the network host. Give it an overlay network in its place"
	}

	return ""
}

// outsideMounts describes the mounts of a task through which a drill could write to the storage of the real swarm: all but
// the volumes on the disks of its own nodes, and the directories that a user has put there.
func outsideMounts(v DataView, t *cluster.Task) (found []string) {
	for _, d := range Coverage(v, t) {
		mounts := cluster.MountsOf(v.SpecOf(t.ServiceID, t.SpecVersion).Spec)
		isLocal := func(m mount.Mount) bool {
			return path.Clean(m.Target) == d.Target && cluster.OnNodeDisk(m) && !v.LocalVolume(m.Source).External()
		}
		directoryOfRealSwarm := d.Use.Volume.Directory() != "" && v.Node(d.Use.Volume.Home) == nil
		if directoryOfRealSwarm || d.Use.Name == "" && !slices.ContainsFunc(mounts, isLocal) {
			found = append(found, d.Description)
		}
	}
	return found
}
