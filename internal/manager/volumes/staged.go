package volumes

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// StageRestore returns the id of a transfer that fetches a backup and then waits, with the writes that begin it; see
// cluster.Transfer.Staged. volume is as in skepapi.RestoreRequest, and it comes after those of others that have one of its volumes.
func StageRestore(v store.View, backup, volume string, others []cluster.Restore, rights *cluster.ClientRights) (string, []store.Change, error) {
	t, err := planRestore(v, restoreReq{skepapi.RestoreRequest{Volume: volume}, backup, rights})
	if err != nil {
		return "", nil, err
	}

	t.Staged = true
	for _, x := range others {
		if earlier := store.Transfers.Get(v, x.Transfer); earlier != nil && slices.ContainsFunc(t.Names(), func(name string) bool { return earlier.Has(name) }) {
			t.After = append(t.After, earlier.ID)
		}
	}

	changes, err := begin(v, t, rights)

	return t.ID, changes, err
}
