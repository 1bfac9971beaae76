package cluster

import "strings"

// StatusKept is true in the Status of a node's volume if the swarm keeps it there.
const StatusKept = "Kept"

// KeptHeading returns the sentence that introduces the lines of KeptOn.
func KeptHeading(node string) string {
	return "Node " + node + " has data that services keep. It stays on that disk, and these services cannot run without it."
}

// KeptOn describes the kept volumes of a node that is about to leave the swarm, each with its services, its last backup
// and the command that brings its data to another node.
func KeptOn(all []NodeVolume, nodeID string, down bool) (lines []string) {
	for _, v := range all {
		if v.NodeID != nodeID || !v.Kept {
			continue
		}
		text, remedy := "Volume "+v.Name, "Move it first: skep volume move "+v.Name+" NODE"
		if v.Directory != "" {
			text, remedy = "Directory "+v.Directory, "Stop its service and copy it to another node, then run: skep volume move --existing "+v.Name+" NODE"
		} else if down {
			remedy = "Bring the node back, and move it: skep volume move " + v.Name + " NODE"
		}
		if len(v.Services) > 0 {
			text += " of " + strings.Join(v.Services, ", ")
		}
		if v.LastBackup.IsZero() {
			text += " has no backup. "
		} else if text += " was last backed up at " + v.LastBackup.UTC().Format(BackupTime) + ". "; down {
			remedy += ". Or restore it with 'skep backup restore'"
		}
		lines = append(lines, text+remedy)
	}
	return lines
}
