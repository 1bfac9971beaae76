package migrations

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// convertVolumeState applies a conversion, and checks that it then has nothing left to do.
func convertVolumeState(t *testing.T, s *volumetest.Swarm, convert func(store.View) ([]store.Change, error)) {
	t.Helper()

	changes, err := convert(s.View())
	if err != nil {
		t.Fatal(err)
	}
	if len(changes) > 0 {
		s.Write(changes...)
	}

	if again, err := convert(s.View()); err != nil || len(again) > 0 {
		t.Errorf("a second conversion has %d changes, error %v", len(again), err)
	}
}

func TestARecoveryWithoutAListGetsTheNewestBackups(t *testing.T) {
	for name, c := range map[string]struct {
		restores []cluster.PlannedRestore
		want     int
	}{
		"no list":                 {nil, 1},
		"a confirmed, empty list": {[]cluster.PlannedRestore{}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := volumetest.New(t, "a")
			s.AddDatabase("db", "a", labels.Backup+"=@daily")
			state := *s.View().Cluster()
			state.Recovery = &cluster.Recovery{Restores: c.restores}
			s.Write(store.PutCluster(&state), store.Backups.Create(&cluster.Backup{
				ID: "b", Kind: cluster.BackupVolumes, State: cluster.BackupDone, Snapshot: "s", Service: "db", Slot: "1",
				Repository: cluster.RepositoryOf("db", nil), Volumes: []cluster.TransferVolume{{Name: "dbdata"}},
			}))

			convertVolumeState(t, s, convertRecovery)

			if got := s.View().Recovery().Restores; len(got) != c.want {
				t.Errorf("the recovery restores %+v", got)
			}
		})
	}
}

func TestTheRegistryGetsBackupsIfItsTargetHasNoOwner(t *testing.T) {
	for name, c := range map[string]struct {
		target cluster.BackupTarget
		labels []string
		want   string
	}{
		"no owner":            {want: cluster.RegistryBackup},
		"an owner":            {target: cluster.BackupTarget{Owner: cluster.OwnerMark{Serial: 1}}},
		"a read-only target":  {target: cluster.BackupTarget{ReadOnly: true}},
		"the user's schedule": {labels: []string{labels.Backup + "=@weekly"}, want: "@weekly"},
	} {
		t.Run(name, func(t *testing.T) {
			s := volumetest.New(t, "a")
			s.AddDatabase(cluster.RegistryService, "a", c.labels...)
			c.target.ID, c.target.Name = "s3", "s3"
			s.Write(store.BackupTargets.Create(&c.target))

			convertVolumeState(t, s, convertRegistryBackup)

			if got := s.View().Service(cluster.RegistryService).Spec.Labels[labels.Backup]; got != c.want {
				t.Errorf("the schedule is %q, want %q", got, c.want)
			}
		})
	}
}
