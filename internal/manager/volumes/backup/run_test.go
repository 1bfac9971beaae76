package backup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func editService(s *volumetest.Swarm, id string, edit func(*swarm.ServiceSpec)) {
	service := *s.View().Service(id)
	service.Spec = new(*service.Spec)
	edit(service.Spec)
	s.Write(store.Services.Update(&service))
}

func TestARunThatWouldStoreNoDataFailsWithTheReason(t *testing.T) {
	for want, change := range map[string]func(*volumetest.Swarm, *cluster.Backup){
		"the service has been removed": func(_ *volumetest.Swarm, b *cluster.Backup) { b.Repository = "stacks/former" },
		"no node has a volume":         func(_ *volumetest.Swarm, b *cluster.Backup) { b.Volumes = nil },
		"do not cover the bind mount": func(_ *volumetest.Swarm, b *cluster.Backup) {
			b.Volumes, b.Uncovered = nil, []string{"the bind mount /srv"}
		},
		"needs a task that runs": func(_ *volumetest.Swarm, b *cluster.Backup) { b.Kind, b.NodeID = cluster.BackupDump, "" },
		"node a is down":         func(s *volumetest.Swarm, _ *cluster.Backup) { s.SetNode("a", swarm.NodeStateDown, "active") },
		"has not been restored yet": func(s *volumetest.Swarm, _ *cluster.Backup) {
			o := s.View().EditVolume("dbdata")
			o.Awaited = true
			s.Write(store.PutVolume(o))
		},
	} {
		s := volumetest.New(t, "a")
		s.AddDatabase("db", "a", nightly)
		r := &run{Loop: &Loop{Store: s.Store}, b: *OfService(s.View(), s.View().Service("db"), &cluster.BackupTarget{})[0]}
		change(s, &r.b)
		if err := r.backUpService(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestARunContinuesFromTheLastGoodSnapshotOfItsVolume(t *testing.T) {
	s := volumetest.New(t, "a")
	suspect, elsewhere := stored("db", 3, "dbdata:a"), stored("db", 4, "dbdata:a")
	suspect.Suspect, elsewhere.Target = "it is empty", "other"
	for _, b := range []*cluster.Backup{stored("db", 1, "dbdata:a"), stored("db", 2, "renamed:a"), suspect, elsewhere, stored("db", 5, "dbdata:b")} {
		s.Write(store.Backups.Create(b))
	}
	for id, want := range map[string]string{"a": "db@2", "new": ""} {
		if got := (&run{b: *stored("db", 6, "dbdata:"+id)}).parent(s.View()); got != want {
			t.Errorf("volume %s: got %q, want %q", id, got, want)
		}
	}
}

func TestCancellingEndsOnlyTheMatchingRunsThatAreNotOver(t *testing.T) {
	s := volumetest.New(t, "a")
	for at, state := range []cluster.BackupState{cluster.BackupDone, cluster.BackupRunning, cluster.BackupPending} {
		for _, service := range []string{"db", "other"} {
			b := stored(service, at)
			b.State = state
			s.Write(store.Backups.Create(b))
		}
	}
	_, changes := Cancel(s.View(), hour(3), func(b *cluster.Backup) bool { return b.Service == "db" })
	s.Write(changes...)
	for _, b := range store.Backups.List(s.View()) {
		if (b.State == cluster.BackupFailed) != (b.ID == "db@1" || b.ID == "db@2") {
			t.Errorf("%s is %s", b.ID, b.State)
		}
	}
}
