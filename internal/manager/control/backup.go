package control

import (
	"context"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// backupWait limits how long a backup waits until this manager has everything that the leader has.
const backupWait = 15 * time.Second

// Backup returns the state of the swarm with all earlier writes. Without a leader it returns what
// this manager has on disk, including entries that no majority has confirmed, because the lost
// leader may have confirmed them to clients.
func (a *Swarm) Backup(ctx context.Context) (state store.Frozen, err error) {
	switch caughtUp, err := a.calls.Follow(ctx, backupWait); {
	case errdefs.IsUnavailable(err), errdefs.IsDeadlineExceeded(err):
		a.log.Warn("there is no leader: the backup contains what this manager has on disk", "err", err)
		if state, err = a.raft.OnDisk(); err != nil {
			return state, err
		}
	case err != nil:
		return state, err
	case !caughtUp:
		return state, errs.Unavailablef("this manager is far behind the leader: make the backup on another one")
	default:
		state = a.store.Freeze()
	}
	if !state.HasSwarm() {
		return state, noCluster()
	}
	return state, nil
}

// LocalBackups returns the backups that this manager's own state lists.
func (a *Swarm) LocalBackups() []*cluster.Backup { return store.Backups.List(a.store.View()) }
