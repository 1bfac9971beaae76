package backup

import (
	"context"
	"maps"
	"slices"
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
	if loads := slices.Sorted(maps.Keys(c.DumpLoads)); !slices.Equal(loads, []string{"db@1"}) || len(c.UnloadedDumps) != 4 {
		t.Errorf("the leader loads %v of %v", loads, c.UnloadedDumps)
	}
}

func TestAnInterruptedLoadIsReportedAndNotRepeated(t *testing.T) {
	s := restoredDumps(t)
	propose := func(_ context.Context, changes ...store.Change) error { s.Write(changes...); return nil }
	l, db := &load{Loop: &Loop{Store: s.Store, Propose: propose}, serviceID: "db", dumpID: "db@1"}, s.View().Service("db")
	if err := l.record(t.Context(), cluster.DumpLoad{State: cluster.BackupRunning}); err != nil {
		t.Fatal(err)
	}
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
