// Package volumes answers the calls about the data of volumes: where it is, moves, backups and restores. It writes
// requests, which packages moves and backup carry out.
//
// Calls that a limited client may make take its rights, which are nil for other clients. The leader checks them against
// the state that it writes to, since only the state says which volumes a request touches.
package volumes

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/standby"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// Config has what the API needs besides the state.
type Config struct {
	Nodes  datacall.Connect
	Restic *restic.Runner
	// Standbys is the loop of this manager.
	Standbys *standby.Loop
	// Progress returns the bytes of a transfer that have been copied, and all of them.
	Progress func(id string) (copied, total int64)
}

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there. All are safe for concurrent use.
type API struct {
	Config
	calls *calls.Table
	// dumping limits the memory to one restic for each sealed stack, whose client may stop reading, and one for all others.
	dumping keylock.Keyed
}

// New adds the calls to the table of a manager.
func New(t *calls.Table, cfg Config) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{Config: cfg, calls: t}
		calls.Register(t, "data.report", calls.Writes, a.report)
		calls.Register(t, "data.volumes", calls.ReadsObserved, a.volumes)
		calls.Register(t, "data.move", calls.Writes, a.move)
		calls.Register(t, "data.remove", calls.Writes, a.removeVolume)
		calls.Register(t, "data.transfers", calls.ReadsObserved, a.transfers)
		calls.Register(t, "data.losses", calls.ReadsObserved, recoveries{a}.losses)
		calls.Register(t, "data.recover", calls.Writes, recoveries{a}.recoverNode)
		calls.Register(t, "backup.targets", calls.Reads, a.targets)
		calls.Register(t, "backup.target.put", calls.Writes, a.putTarget)
		calls.Register(t, "backup.target.remove", calls.Writes, a.removeTarget)
		calls.Register(t, "backups", calls.Reads, a.backups)
		calls.Register(t, "backup.run", calls.Writes, a.run)
		calls.Register(t, "backup.cancel", calls.Writes, a.cancel)
		calls.Register(t, "backup.accept", calls.Writes, a.accept)
		calls.Register(t, "backup.restore", calls.Writes, a.restore)
		calls.Register(t, "backup.restore.service", calls.Writes, a.restoreService)
		calls.Register(t, "recovery", calls.Reads, a.recovery)
		calls.Register(t, "recovery.start", calls.Writes, a.startRecovery)
		return a
	})
}

// none is an empty request or answer.
type none struct{}

var errRecovering = errs.Conflictf("the swarm is being restored: 'skep swarm restore --resume' goes on with it")

// withVolumes returns the services that have named volumes.
func withVolumes(v store.View) []*cluster.Service {
	return slices.DeleteFunc(slices.Clone(v.Services()), func(s *cluster.Service) bool { return !slot.HasVolumes(s) })
}

// findNode returns the node with an id, a host name or the beginning of an id. If several nodes have the host name,
// it prefers the one that is up.
func findNode(v store.View, ref string) (*cluster.Node, error) {
	if ref == "" {
		return nil, errs.Invalidf("a node must be named")
	}
	for _, matches := range []func(*cluster.Node) bool{
		func(n *cluster.Node) bool { return n.ID == ref },
		func(n *cluster.Node) bool { return n.Hostname() == ref && n.Up() },
		func(n *cluster.Node) bool { return n.Hostname() == ref || strings.HasPrefix(n.ID, ref) },
	} {
		switch found := slices.DeleteFunc(slices.Clone(v.Nodes()), func(n *cluster.Node) bool { return !matches(n) }); len(found) {
		case 0:
		case 1:
			return found[0], nil
		default:
			return nil, errs.Invalidf("node %.255s is ambiguous (%d matches found)", ref, len(found))
		}
	}
	return nil, errs.NotFoundf("node %.255s not found", ref)
}
