package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestTheValuesOfAPurgedStackStayAsLongAsItsBackups(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		start := time.Now()
		purge := &cluster.Backup{Kind: cluster.BackupSwarm, Snapshot: "purge", Purged: "wiki", Started: start, Ended: start}
		all := []*cluster.Backup{purge}
		for days := range 400 {
			all = append(all, &cluster.Backup{Kind: cluster.BackupSwarm, Snapshot: "daily", Started: start.AddDate(0, 0, days+1)})
		}
		expires := func(days int) bool {
			return slices.Contains(Expired(start.AddDate(0, 0, days), a.View(), a.View().Target("s3"), all[:days+1]), purge)
		}

		if expires(300) || !expires(400) {
			t.Errorf("without backups of its data, it expires after 300 days: %v, after 400: %v", expires(300), expires(400))
		}

		a.Write(store.Backups.Create(&cluster.Backup{
			ID: "data", Kind: cluster.BackupVolumes, Target: "s3", Service: "wiki_db", Labels: map[string]string{cluster.LabelStack: "wiki"},
			State: cluster.BackupDone, Snapshot: "data", Started: start.Add(-day),
		}))
		if expires(400) {
			t.Error("it expires before the backup of the data")
		}
	})
}
