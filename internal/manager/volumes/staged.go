package volumes

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// StageRestore returns the id of a transfer that fetches a backup and then waits, with the writes that begin it; see
// cluster.Transfer.Staged. volume is as in skepapi.RestoreRequest, and after has the ids of the transfers that come first.
func StageRestore(v store.View, backup, volume string, after []string, rights *cluster.ClientRights) (string, []store.Change, error) {
	t, err := planRestore(v, restoreReq{skepapi.RestoreRequest{Volume: volume}, backup, rights})
	if err != nil {
		return "", nil, err
	}

	t.Staged, t.After = true, after
	changes, err := begin(v, t, rights)

	return t.ID, changes, err
}
