package backup

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// genuine are the tags that skep 1.1 gives a snapshot of shop_db.
const genuine = "swarm=swarm kind=volumes service=shop_db slot=1 volume=shop_dbdata"

// rename replaces the only service by one with another name and the same volume.
func (a *archive) rename(name string) {
	old := a.View().Services()[0]
	for _, t := range a.View().TasksOf(old.ID) {
		a.Write(store.DeleteTask(t))
	}
	a.Write(store.Services.Delete(old))
	a.AddService(name, 1, []string{"shop_dbdata"}, nightly, labels.BackupKeep+"=last=1")
}

func TestBackupsFollowTheirVolumeThroughARename(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		listed, unlisted := a.backUp(day, "listed", 100), a.backUp(day, "unlisted", 100)
		a.Write(store.Backups.Delete(store.Backups.Get(a.View(), unlisted.ID)))
		a.rename("shop_postgres")
		a.sync()
		v := a.View()
		if found := slot.NewOwners(v).Backups(v.Service("shop_postgres"), store.Backups.List(v)); len(found) != 2 || found[0].ID != listed.ID {
			a.t.Errorf("the renamed service has %d backups", len(found))
		}
		a.backUp(day, "new", 100)
		a.prune("new")
	})
}

func TestBackupsWithoutIDsGetThoseOfTheirVolumes(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.backUp(time.Minute, "listed", 100)
		old := *store.Backups.Get(a.View(), "listed")
		old.Volumes = []cluster.TransferVolume{{Name: "shop_dbdata"}}
		a.Write(store.Backups.Update(&old))
		a.plant("unlisted", genuine)
		a.after(0)
		a.backUp(time.Minute, "new", 100)
		a.prune("new")
	})
}

func TestTheTagsOfASnapshotDescribeItsVolumes(t *testing.T) {
	v := volumetest.New(t).View()
	b := &cluster.Backup{Kind: cluster.BackupVolumes, Volumes: []cluster.TransferVolume{{Name: "a", ID: "1"}, {Name: "ab", ID: "2", Target: "/x, y"}}}
	got := backupOf(v, &restic.Snapshot{Tags: strings.Split(strings.Join(tags(v, b), ","), ",")}, shopRepo)
	if !reflect.DeepEqual(got.Volumes, b.Volumes) {
		t.Errorf("the volumes are %+v", got.Volumes)
	}
}

func TestTheLastBackupOfAReplacedVolumeIsThatOfItsData(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.backUp(day, "good", 100)
		o := a.View().EditVolume("shop_dbdata")
		o.Kept, o.Copies[0].ID = true, "another"
		if a.Write(store.PutVolume(o)); a.View().LastBackup(o.Name) == nil {
			a.t.Error("it has no backup")
		}
	})
}

func TestASnapshotOfAnotherSwarmIsListedButNeitherUsedNorDeleted(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.backUp(day, "ours", 100)
		for _, name := range []string{"theirs1", "theirs2"} {
			a.plant(name, "swarm=staging kind=volumes service=shop_db slot=1 volume=shop_dbdata")
		}
		a.prune("ours theirs1 theirs2")
		if v := a.View(); len(store.Backups.List(v)) != 3 || v.LastBackup("shop_dbdata").ID != "ours" {
			a.t.Errorf("%d backups are listed, and the last is %+v", len(store.Backups.List(v)), v.LastBackup("shop_dbdata"))
		}
	})
}

func TestAVanishedSnapshotIsMissingUntilItReturnsOrIsAccepted(t *testing.T) {
	withArchive(t, "last=2", noFloor, func(a *archive) {
		for _, name := range []string{"expired", "older", "newer"} {
			a.backUp(time.Minute, name, 100)
		}
		newer := a.snapshots[2]
		a.remove("expired", "older", "newer")
		if a.sync(); len(a.after(0)) == 0 || a.sync() != 2 {
			a.t.Errorf("%d are missing, want the two that retention keeps", a.sync())
		}
		if a.snapshots = append(a.snapshots, newer); a.sync() != 1 || a.View().LastBackup("shop_dbdata").ID != "newer" {
			a.t.Error("a snapshot that has returned is not listed")
		}
		if a.accept(); a.sync() != 0 {
			a.t.Error("the loss was not accepted")
		}
	})
}

func TestASnapshotWithForgedTagsIsNotListed(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.AddDatabase("bank_db", "b")
		author := cluster.Author{Name: "ann", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}}
		a.AddService("shop_web", 1, []string{"lent"}, labels.Author+"="+author.Label())
		listed := func(tags string, ahead time.Duration) bool {
			a.snapshots = nil
			a.plant("x", tags)
			a.snapshots[0].Time = a.snapshots[0].Time.Add(ahead)
			return len(List(a.View(), "s3", shopRepo, a.snapshots)) > 0
		}
		if !listed(genuine, 0) || !listed("kind=volumes service=shop_gone slot=1 volume=shop_gone", 0) || listed(genuine, time.Hour) {
			a.t.Error("a snapshot with the right tags must be listed, unless it is from the future")
		}
		for _, tags := range []string{
			"kind=volumes service=bank_db slot=1 volume=bank_dbdata", "kind=dump service=bank_db slot=1", "kind=dump service=bank_gone slot=1",
			genuine + " volume=bank_dbdata", genuine + " volume=lent", genuine + " service=bank_db",
			genuine + " volume-id=shop_dbdata:" + a.View().LocalVolume("bank_dbdata").IDOn("b"),
			"kind=volumes service=shop_db slot=1", "kind=swarm swarm=swarm", "kind=image service=shop_db image=db",
		} {
			if listed(tags, 0) {
				a.t.Errorf("%s is listed", tags)
			}
		}
	})
}
