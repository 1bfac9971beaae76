package backup

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// restoredDumps returns a swarm that went back in time after it lost the node of the services db and manual.
func restoredDumps(t *testing.T) *volumetest.Swarm {
	const dump, load = labels.BackupCommand + "=dump", labels.BackupLoadCommand + "=load"
	s := volumetest.New(t, "a", "b")
	s.AddDatabase("db", "a", nightly, dump, load)
	s.AddDatabase("manual", "a", nightly, dump)
	s.AddDatabase("survivor", "b", nightly, dump, load)
	s.AddService("remote", 1, nil, nightly, dump, load)
	for _, service := range s.View().Services() {
		s.Write(store.Backups.Create(stored(service.Spec.Name, 1)))
	}
	c := *s.View().Cluster()
	c.Recovery = &cluster.Recovery{Until: hour(2)}
	Choose(s.View(), c.Recovery, hour(2), nil)
	s.Write(store.PutCluster(&c), store.Nodes.Delete(s.View().Node("a")))
	s.Write(Restores(s.View(), time.Now(), s.NewID)...)
	return s
}

func TestNoDumpIsLoadedOverDataThatMayHaveSurvived(t *testing.T) {
	c := restoredDumps(t).View().Cluster()
	want := map[string]cluster.DumpLoad{"db@1": {State: cluster.BackupPending}, "manual@1": {ByHand: true}}
	if !maps.Equal(c.DumpLoads, want) || len(c.UnloadedDumps) != 4 {
		t.Errorf("the leader loads %v of %v", c.DumpLoads, c.UnloadedDumps)
	}
}

func TestAnInterruptedLoadIsReportedAndNotRepeated(t *testing.T) {
	s := restoredDumps(t)
	propose := func(_ context.Context, changes ...store.Change) error { s.Write(changes...); return nil }
	l, db := &load{Loop: &Loop{Store: s.Store, Propose: propose}, serviceID: "db", dumpID: "db@1"}, s.View().Service("db")
	s.Write(l.put(s.View(), cluster.DumpLoad{State: cluster.BackupRunning})...)
	if _, err := ConfirmDump(s.View(), db); err == nil {
		t.Error("a dump was confirmed while it was being loaded")
	}
	l.drive(t.Context())
	if err := store.AwaitsDump(s.View(), db); err == nil || !strings.Contains(err.Error(), "leader was lost") || !s.View().Cluster().LoadsDump("db") {
		t.Errorf("the service must stay closed, with the reason: %v", err)
	}
}

func TestNoDumpIsLoadedOverALaterRestore(t *testing.T) {
	for source, loads := range map[cluster.TransferSource]bool{cluster.FromNode: true, cluster.FromExisting: false, cluster.FromBackup: false} {
		s := restoredDumps(t)
		volumes, _ := LoadedVolumes(s.View(), s.View().Service("db"), store.Backups.Get(s.View(), "db@1"))
		s.Write(CancelLoads(s.View(), &cluster.Transfer{Source: source, Volumes: volumes})...)
		if load := s.View().Cluster().DumpLoads["db@1"]; load.Active() != loads {
			t.Errorf("after a transfer from %s: %+v", source, load)
		}
	}
}

func TestARestoreOfTheSwarmBringsBackOrNamesTheVolumesBesideADump(t *testing.T) {
	for _, copied := range []bool{true, false} { // skep 1.2 has made only the dump
		s := volumetest.New(t, "a")
		s.AddService("wiki", 1, []string{"pages", "uploads"}, nightly, labels.KeepData+"=true",
			labels.BackupCommand+"=sqlite3 /data0/a.db .dump", labels.BackupLoadCommand+"=load")
		s.Write(store.PutVolume(volumetest.Volume("pages", "a", "a")), store.PutVolume(volumetest.Volume("uploads", "a", "a")))
		s.Start("wiki", 1, "a", cluster.StateRunning)
		for _, b := range OfService(s.View(), s.View().Service("wiki"), &cluster.BackupTarget{}) {
			if b.ID, b.Snapshot, b.State = string(b.Kind), "s", cluster.BackupDone; copied || b.Kind == cluster.BackupDump {
				s.Write(store.Backups.Create(b))
			}
		}
		var r cluster.Recovery
		Choose(s.View(), &r, hour(2), nil)
		got := fmt.Sprint("lost ", r.Lost)
		for _, x := range r.Restores {
			got += fmt.Sprint(", ", x.Backup, " ", (&cluster.Transfer{Volumes: x.Volumes}).Names(), x.Load)
		}
		want := map[bool]string{true: "lost [], volumes [uploads] false, dump [pages] true", false: "lost [uploads], dump [pages uploads] true"}
		if got != want[copied] {
			t.Errorf("got %s, want %s", got, want[copied])
		}
	}
}
