package migrations

import (
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
)

// convertRecovery chooses the backups for a recovery that skep 1.1 has begun, which stored no list of them.
func convertRecovery(v store.View) ([]store.Change, error) {
	if v.Recovery() == nil || v.Recovery().Restores != nil {
		return nil, nil
	}

	recovery := *v.Recovery()
	backup.Choose(v, &recovery, time.Time{}, nil)

	c := *v.Cluster()
	c.Recovery = &recovery

	return []store.Change{store.PutCluster(&c)}, nil
}
