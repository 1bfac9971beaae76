package advice

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// KeptHeading returns the sentence that introduces the lines of KeptOn.
func KeptHeading(node string) string {
	return "Node " + node + " has data, which stays on its disk. A service cannot run without a volume that it keeps there."
}

// KeptOn describes the kept volumes of a node that is about to leave the swarm, each with its services, its last backup
// and the command that brings its data to another node. It also names the volumes that were set aside there.
func KeptOn(all []skepapi.NodeVolume, nodeID string, down bool) (lines []string) {
	move := "move it first"
	if down {
		move = "bring the node back, and move it"
	}

	for _, v := range all {
		if v.NodeID == nodeID && !v.Empty {
			lines = append(lines, SetAside(v.Name, move)...)
		}
		if v.NodeID != nodeID || !v.Kept {
			continue
		}
		text, remedy := "Volume "+v.Name, "Move it first: skep volume move "+v.Name+" NODE"
		if v.Directory != "" {
			text, remedy = "Directory "+v.Directory, "Stop its service and copy it to another node, then run: skep volume move --existing "+v.Name+" NODE"
		} else if down {
			remedy = "Bring the node back, and move it: skep volume move " + v.Name + " NODE. Or continue from its newest copy: skep node recover " + v.Node
		}
		if len(v.Services) > 0 {
			text += " of " + strings.Join(v.Services, ", ")
		}
		if v.LastBackup.IsZero() {
			text += " has no backup. "
		} else {
			text += " was last backed up at " + v.LastBackup.UTC().Format(cluster.BackupTime) + ". "
		}
		lines = append(lines, text+remedy)
	}
	return lines
}

// SetAside returns a line about a volume that a restore, a copy or a recovery has set aside, and none for other volumes.
// move is the advice that precedes the command.
func SetAside(name, move string) []string {
	_, _, removed := cluster.ParseRemoved(name)
	if removed || cluster.FormerName(name) == name {
		return nil
	}

	return []string{"Volume " + name + " was set aside, and may have writes that no other volume or backup has. " +
		"To keep it, " + move + ": skep volume move " + name + " NODE"}
}

// SharingQuestion returns what to ask a user before several replicas of a spec write to a kept volume. It returns "" if
// they would not, or if the spec declares that safe.
func SharingQuestion(spec *swarm.ServiceSpec, all []skepapi.NodeVolume) string {
	o, r := labels.Parse(spec.Labels), spec.Mode.Replicated
	if r == nil || r.Replicas == nil || *r.Replicas < 2 || o.ShareData || o.KeepData != nil && !*o.KeepData {
		return ""
	}
	for _, m := range cluster.NamedVolumes(spec) {
		kept := o.KeepData != nil || slices.ContainsFunc(all, func(v skepapi.NodeVolume) bool { return v.Name == m.Source && v.Kept })
		if kept && !m.ReadOnly && !strings.Contains(m.Source, ".Task.") {
			return fmt.Sprintf("Can %d replicas safely write to %s at the same time? That destroys a database. The label %s=true "+
				"declares it safe.", *r.Replicas, m.Source, labels.ShareData)
		}
	}
	return ""
}
