package backup

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestARecoveryTakesTheBestBackupOfTheSameVolumeUpToItsTime(t *testing.T) {
	for seed := range uint64(200) {
		random, s := rand.New(rand.NewPCG(seed, 0)), volumetest.New(t, "a")
		s.AddDatabase("db", "a")
		o := s.View().EditVolume("dbdata")
		o.ID = "a"
		s.Write(store.PutVolume(o))
		r := cluster.Recovery{Until: hour(random.IntN(12))}
		var best *cluster.Backup
		for at := range 12 {
			b := stored([]string{"db", "renamed"}[random.IntN(2)], at, "dbdata:a")
			usable := !b.Started.After(r.Until)
			switch random.IntN(6) {
			case 0:
				b.Volumes[0].ID, usable = "replaced", false
			case 1:
				b.Swarm, usable = "staging", false
			case 2:
				b.State, b.Snapshot, usable = cluster.BackupFailed, "", false
			case 3:
				b.Suspect, b.Shrunk = "it is empty", true
			}
			if usable && (best == nil || best.Shrunk || !b.Shrunk) {
				best = b
			}
			s.Write(store.Backups.Create(b))
		}
		Choose(s.View(), &r, hour(20), nil)
		var restored []string
		for _, restore := range r.Restores {
			restored = append(restored, restore.Backup)
		}
		want := "[] [dbdata]"
		if best != nil {
			want = "[" + best.ID + "] []"
		}
		if got := fmt.Sprint(restored, r.Lost); got != want {
			t.Fatalf("seed %d: restored and lost are %s, want %s", seed, got, want)
		}
	}
}

func TestEachNodeGetsItsOwnDataBack(t *testing.T) {
	s := volumetest.New(t, "a", "b", "c")
	s.Write(store.PutVolume(volumetest.Volume("cache", "", "a", "b", "c")))
	for at, host := range []string{"a", "b", "a"} {
		b := stored("agent", at, "cache")
		b.Slot = host
		s.Write(store.Backups.Create(b))
	}
	var r cluster.Recovery
	Choose(s.View(), &r, hour(10), nil)
	if len(r.Restores) != 2 || r.Restores[0].Backup != "agent@2" || r.Restores[1].Backup != "agent@1" || fmt.Sprint(r.Lost) != "[cache on c]" {
		t.Errorf("it restores %+v, and %q are lost", r.Restores, r.Lost)
	}
}

func TestARecoveryDoesNotBringBackDataThatWasGivenUp(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	s.AddDatabase("db", "b")

	o := s.View().EditVolume("dbdata")
	o.Kept, o.ID = true, "new"
	o.Copies = volumetest.Volume("dbdata", "b", "a", "b").Copies
	o.Copies[0].VolumeID, o.Copies[1].VolumeID = "old", "new" // node a has not yet set its copy aside
	s.Write(store.PutVolume(o))

	newest := stored("db", 2, "dbdata:new")
	newest.Suspect, newest.Shrunk = "it has less than before", true
	s.Write(store.Backups.Create(stored("db", 1, "dbdata:old")), store.Backups.Create(newest))

	var r cluster.Recovery
	Choose(s.View(), &r, hour(10), nil)
	if len(r.Restores) != 1 || r.Restores[0].Backup != newest.ID {
		t.Errorf("it restores %+v, want only %s", r.Restores, newest.ID)
	}
}
