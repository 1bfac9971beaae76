package conditions

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestBackupsThatShrinkVanishOrEndAreConditionsUntilAccepted(t *testing.T) {
	const nightly = labels.Backup + "=@daily"
	for want, c := range map[string]struct {
		label string
		b     cluster.Backup
	}{
		"looks incomplete: it is empty": {nightly, cluster.Backup{State: cluster.BackupDone, Snapshot: "x", Suspect: "it is empty"}},
		"backups have disappeared":      {nightly, cluster.Backup{State: cluster.BackupFailed, Missing: "x"}},
		"were switched off":             {"other=label", cluster.Backup{State: cluster.BackupDone, Snapshot: "x"}},
	} {
		s, b := volumetest.New(t, "a"), c.b
		s.AddDatabase("db", "a", c.label)
		b.ID, b.Kind, b.Target, b.Service = "b", cluster.BackupVolumes, "s3", "former-name"
		b.Volumes = []cluster.TransferVolume{{Name: "dbdata", ID: s.View().LocalVolume("dbdata").IDOn("a")}}
		s.Write(store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}), store.Backups.Create(&b))
		got, _ := backups(time.Now(), s.View(), s.View().Service("db"))
		checkDetail(t, want, got, want)
		checkDetail(t, want, got, "'skep backup accept db'")
		_, changes := backup.Accept(s.View(), s.View().Service("db"))
		s.Write(changes...)
		got, _ = backups(time.Now(), s.View(), s.View().Service("db"))
		checkDetail(t, want+", accepted", got, "")
	}
}
