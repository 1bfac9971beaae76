package slot

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/cronspec"
)

// LastBatch returns the runs of the last request among those that match. There is one for each replica of a service.
func LastBatch(all []*cluster.Backup, match func(*cluster.Backup) bool) (batch []*cluster.Backup) {
	for _, b := range all {
		switch {
		case !match(b):
		case len(batch) == 0 || b.Requested.After(batch[0].Requested):
			batch = []*cluster.Backup{b}
		case b.Requested.Equal(batch[0].Requested):
			batch = append(batch, b)
		}
	}
	return batch
}

// Failure returns a run of a batch that has failed, or nil. A check or prune that has only found snapshots to be missing
// does not count, since those backups report that themselves.
func Failure(batch []*cluster.Backup) *cluster.Backup {
	failed := func(b *cluster.Backup) bool { return b.State == cluster.BackupFailed && b.Losses == 0 }
	if i := slices.IndexFunc(batch, failed); i >= 0 {
		return batch[i]
	}
	return nil
}

// NextBackup returns the first time of a schedule after t, or zero if it is empty or not valid.
func NextBackup(schedule string, t time.Time) time.Time {
	times, err := cronspec.Parse(schedule, "")
	if err != nil {
		return time.Time{}
	}
	return times.Next(t)
}
