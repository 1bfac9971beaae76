package backup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

const (
	day      = 24 * time.Hour
	shopRepo = "stacks/shop"
)

// archive is a swarm with the service shop_db, and the snapshots in its repository. The id of each is its name.
type archive struct {
	stage
	snapshots []restic.Snapshot
	deploying bool // new backups are those before a deploy
}

// withArchive plays a test in which shop_db has a retention, and its target has the least retention floor.
func withArchive(t *testing.T, keep string, floor labels.Retention, play func(*archive)) {
	simulate(t, func(g stage) {
		a := &archive{stage: g}
		a.AddDatabase("shop_db", "a", nightly, labels.BackupKeep+"="+keep)
		a.setID("first")
		a.editTarget(func(t *cluster.BackupTarget) { t.MinKeep = floor })
		play(a)
	})
}

var noFloor = labels.Retention{"last": 1}

func (a *archive) editTarget(edit func(*cluster.BackupTarget)) {
	target := *a.View().Target("s3")
	edit(&target)
	a.Write(store.BackupTargets.Update(&target))
}

func (a *archive) setID(id string) {
	o := a.View().EditVolume("shop_dbdata")
	o.ID, o.Copy = id, "a"
	a.Write(store.PutVolume(o))
}

// backUp lets time pass, and then backs up the only service.
func (a *archive) backUp(after time.Duration, name string, size int64) *cluster.Backup {
	time.Sleep(after)
	v := a.View()
	b := OfService(v, v.Services()[0], v.Target("s3"))[0]
	b.ID, b.Snapshot, b.State, b.Size, b.Started, b.Ended = name, name, cluster.BackupDone, size, time.Now(), time.Now()
	b.BeforeDeploy = a.deploying
	judge(v, b, store.Backups.List(v))
	a.Write(store.Backups.Create(b))
	a.snapshots = append(a.snapshots, restic.Snapshot{ID: name, Time: b.Started, Tags: tags(v, b), Summary: restic.Summary{Size: size}})
	return b
}

// plant adds a snapshot that the store lacks.
func (a *archive) plant(name, tags string) {
	time.Sleep(time.Second)
	a.snapshots = append(a.snapshots, restic.Snapshot{ID: name, Time: time.Now(), Tags: strings.Fields(tags), Summary: restic.Summary{Size: 100}})
}

func (a *archive) remove(names ...string) {
	a.snapshots = slices.DeleteFunc(a.snapshots, func(s restic.Snapshot) bool { return slices.Contains(names, s.ID) })
}

func (a *archive) sync() (missing int) {
	v := a.View()
	todo, missing := Sync(time.Now(), v, v.Target("s3"), shopRepo, List(v, "s3", shopRepo, a.snapshots))
	for _, group := range todo {
		a.Write(group...)
	}
	return missing
}

// prune applies retention, and compares the snapshots that are left.
func (a *archive) prune(want string) {
	a.t.Helper()
	a.sync()
	a.remove(toForget(time.Now(), a.View(), a.View().Target("s3"), shopRepo, a.snapshots)...)
	var left []string
	for _, s := range a.snapshots {
		left = append(left, s.ID)
	}
	if missing := a.sync(); strings.Join(left, " ") != want || missing > 0 {
		a.t.Errorf("%q are left and %d are missing, want %q", left, missing, want)
	}
}

func (a *archive) accept() {
	_, changes := Accept(a.View(), a.View().Services()[0])
	a.Write(changes...)
}

func TestRetentionKeepsTheNewestBackupOfEachPeriod(t *testing.T) {
	for keep, want := range map[string]string{ // two backups a day; 2000-01-03 is a Monday
		"last=3":           "0209pm 0210am 0210pm",
		"hourly=2":         "0210am 0210pm",
		"daily=2":          "0209pm 0210pm",
		"weekly=3":         "0130pm 0206pm 0210pm",
		"monthly=6":        "0101am 0131pm 0210pm", // the oldest, since there are fewer months
		"last=2,monthly=2": "0131pm 0210am 0210pm",
		"yearly=1":         "0210pm",
	} {
		withArchive(t, keep, noFloor, func(a *archive) {
			for range 82 {
				a.backUp(0, time.Now().UTC().Format("0102pm"), 100)
				time.Sleep(12 * time.Hour)
			}
			a.prune(want)
		})
	}
}

func TestASuspectBackupExpiresNothingUntilItIsAccepted(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.backUp(day, "good", 1e6)
		a.backUp(day, "empty", 0)
		a.backUp(day, "small", 4e5)
		a.prune("good empty small")
		if got := a.View().LastBackup("shop_dbdata").ID; got != "good" {
			a.t.Errorf("the last backup is %s", got)
		}
		time.Sleep(2 * grace)
		a.prune("good small")
		a.accept()
		a.backUp(day, "next", 4e5)
		a.prune("next")
	})
}

func TestBackupsOfAnotherVolumeWithTheNamePushNothingOut(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.backUp(day, "good", 1e6)
		a.setID("second")
		if !a.backUp(day, "empty", 0).Shrunk {
			a.t.Error("the empty backup of the new volume is not suspect")
		}
		a.accept()
		a.backUp(day, "new", 1e6)
		a.prune("good new")
	})
}

func TestManyBackupsDoNotGetAroundTheLeastRetention(t *testing.T) {
	for _, floor := range []labels.Retention{{"daily": 2}, {"last": 3}} {
		withArchive(t, "last=1", floor, func(a *archive) {
			a.backUp(time.Hour, "old", 1e6)
			a.backUp(day, "yesterday", 1e6)
			a.backUp(day, "today", 1e6)
			a.backUp(time.Minute, "ruined0", 0)
			a.accept()
			for i := range 4 {
				a.backUp(time.Minute, fmt.Sprint("ruined", i+1), 0)
			}
			a.prune(map[int]string{0: "yesterday today ruined4", 3: "yesterday today ruined2 ruined3 ruined4"}[floor["last"]])
		})
	}
}

func TestBackupsFromBeforeATakeoverStayForAWhile(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		a.backUp(day, "before", 100)
		a.editTarget(func(t *cluster.BackupTarget) { t.TakenOver = time.Now().Add(time.Hour) })
		a.backUp(day, "after", 100)
		a.backUp(day, "last", 100)
		a.prune("before last")
		time.Sleep(grace)
		a.prune("last")
	})
}

func TestVolumesThatAreAlwaysEmptyAreSuspectForAWeek(t *testing.T) {
	withArchive(t, "last=1", noFloor, func(a *archive) {
		for i := range 10 {
			if b := a.backUp(day, fmt.Sprint(i), 0); (b.Suspect != "") != (i < 7) || b.Shrunk {
				a.t.Errorf("backup %d: %q", i, b.Suspect)
			}
		}
	})
}

func TestWhichBackupsAreSuspect(t *testing.T) {
	of := func(sizes ...int64) *cluster.Backup {
		b := &cluster.Backup{Kind: cluster.BackupVolumes, Snapshot: "s", Sizes: map[string]int64{}}
		for i, size := range sizes {
			name := fmt.Sprint("v", i)
			b.Volumes, b.Sizes[name], b.Size = append(b.Volumes, cluster.TransferVolume{Name: name, ID: name}), size, b.Size+size
		}
		return b
	}
	total := func(b *cluster.Backup) *cluster.Backup { b.Sizes = nil; return b }
	withLog := func(b *cluster.Backup) *cluster.Backup { b.Size += 4e6; return b }
	dump := func(size int64) *cluster.Backup {
		return &cluster.Backup{Kind: cluster.BackupDump, Snapshot: "s", Size: size, Blank: size == 20}
	}
	for name, c := range map[string]struct {
		last, next *cluster.Backup
		suspect    bool
	}{
		"half":                     {of(1e6), of(5e5), false},
		"less than half":           {of(1e6), of(4e5), true},
		"a few bytes less":         {of(30), of(5), false},
		"nothing left of a few":    {of(5), of(0), true},
		"one of two is empty":      {of(1e9, 1e3), of(1e9, 0), true},
		"one of two stays empty":   {of(1e9, 0), of(1e9, 0), false},
		"a volume was dropped":     {total(of(1e3, 1e9)), total(of(1e3)), false},
		"only totals are known":    {total(of(1e6, 1e6)), total(of(1e3, 1e3)), true},
		"a log of SQLite is gone":  {withLog(of(1e5)), of(1e5), false},
		"a total with a log":       {total(withLog(of(1e5))), withLog(of(1e5)), false},
		"a smaller dump":           {dump(1e6), dump(2e3), true},
		"a blank dump":             {dump(300), dump(20), true},
		"a blank dump is the only": {&cluster.Backup{}, dump(20), true},
	} {
		c.next.ID = "next"
		if judgeSize(c.next, []*cluster.Backup{c.last}, true); (c.next.Suspect != "") != c.suspect {
			t.Errorf("%s: %q", name, c.next.Suspect)
		}
	}
}

func TestTheBackupsOfARenamedStackGiveWayToItsNewOnes(t *testing.T) {
	withArchive(t, "last=2", noFloor, func(a *archive) {
		a.backUp(day, "first", 100)
		a.backUp(day, "second", 100)
		a.Write(store.Services.Delete(a.View().Service("shop_db")))
		a.AddService("store_db", 1, []string{"shop_dbdata"}, nightly, labels.BackupKeep+"=last=2")
		a.Start("store_db", 1, "a", cluster.StateRunning)
		backUpRenamed := func(name string, size int64) {
			a.backUp(day, name, size)
			a.remove(name) // it is in the repository of the new name
		}
		a.prune("first second")
		backUpRenamed("third", 100)
		a.prune("second")
		backUpRenamed("empty", 0)
		a.prune("second")
		backUpRenamed("fourth", 100)
		a.prune("")
	})
}
