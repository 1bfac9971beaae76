package advice

import (
	"fmt"

	"github.com/skep-dev/skep/internal/cluster"
)

// TakeOverCommand returns the command that makes a swarm the owner of a target.
func TakeOverCommand(target string) string { return "skep backup target update --take-over " + target }

// LoadDumpHint says how to go on with a replica that a restore has started empty. load is zero if the replica
// may have data.
func LoadDumpHint(service string, dump *cluster.Backup, load cluster.DumpLoad) string {
	byHand := fmt.Sprintf("load its dump with 'skep backup dump %.12s | skep exec -i %s.%s COMMAND', where COMMAND reads it, such as psql. "+
		"Then run 'skep backup accept %[2]s'", dump.ID, service, dump.Slot)
	switch {
	case load.Undo != "" && load.Replaced:
		return load.Err + ". The service has its former data again"
	case load.Undo != "":
		return load.Err + ". The service returns to its former data, which 'skep volume ls --nodes' lists"
	case load.Replaced:
		return load.Err + ". The service has other data now"
	case load.ByHand:
		return byHand + ": it gets no connections until then"
	}
	switch load.State {
	case cluster.BackupPending:
		return "its dump is loaded as soon as its task runs: see 'skep service ps " + service + "'"
	case cluster.BackupRunning:
		return "its dump is being loaded"
	case cluster.BackupFailed:
		return load.Err + ". Delete any data that was loaded, and " + byHand + ": it gets no connections until then"
	}
	return byHand + ": its schedule makes no dump until then"
}

// TargetOwner describes the owner of a backup target to users of another swarm.
func TargetOwner(m cluster.OwnerMark) string {
	if m.Manager == "" {
		return "another swarm"
	}
	return fmt.Sprintf("another swarm (manager %s, since %s)", m.Manager, m.Since.UTC().Format(cluster.BackupTime))
}
