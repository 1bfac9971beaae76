package restore

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestARestoreTakesTheNewestBackupOfEachReplica(t *testing.T) {
	var all []cluster.Backup
	for i, row := range []string{ // two for each request
		"old1 db 1 a one", "old2 db 2 b two", "new1 db 1 a one", "fail db 2 b two", "web1 web 1 a files", "web2 web 2 b files", "web3 web 2 a files",
	} {
		f := strings.Fields(row)
		all = append(all, cluster.Backup{
			ID: f[0] + "00", Kind: cluster.BackupVolumes, Service: f[1], Slot: f[2], NodeID: f[3], Volumes: []cluster.TransferVolume{{Name: f[4]}},
			Requested: time.Unix(int64(i/2), 0), Started: time.Unix(int64(i+1), 0), Snapshot: strings.TrimPrefix(f[0], "fail"),
		})
	}
	for _, c := range []struct {
		ref, volume string
		until       time.Time
		want        string // "" for an error
	}{
		{ref: "db", want: "new1 old2"},
		{ref: "db", until: time.Unix(2, 0), want: "old2 old1"},
		{ref: "db", volume: "two", want: "old2"},
		{ref: "web", until: time.Unix(6, 0), want: "web2 web1"},
		{ref: "web", want: "web3"}, // the replica that is left has the volume of the first
		{ref: "old1", want: "old1"},
		{ref: "db", until: time.Unix(0, 0)},
		{ref: "old1", until: time.Unix(2, 0)},
		{ref: "new"},
	} {
		chosen, _, err := chooseBackups(slices.Clone(all), c.ref, c.volume, c.until)
		var got []string
		for _, b := range chosen {
			got = append(got, b.ID[:4])
		}
		if strings.Join(got, " ") != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %v, %v", c, got, err)
		}
	}
}

func TestARestoreByNameTakesOnlyAGoodBackupOfTheServicesOwnData(t *testing.T) {
	all := []cluster.Backup{
		{ID: "renamed", Service: "db", Owner: "postgres"},
		{ID: "shrunk", Service: "postgres", Owner: "postgres", Shrunk: true},
		{ID: "staging", Service: "postgres", Swarm: "other"},
		{ID: "foreign", Service: "web", Swarm: "other"},
		{ID: "removed", Service: "gone"},
	}
	for i := range all {
		all[i].Kind, all[i].Snapshot = cluster.BackupVolumes, all[i].ID
	}
	for ref, want := range map[string]string{
		"postgres": "renamed, not shrunk", "shrunk": "shrunk", "staging": "staging", "gone": "removed",
		"db": "now belong to the service postgres", "web": "foreign is of another swarm",
	} {
		chosen, skipped, err := chooseBackups(slices.Clone(all), ref, "", time.Time{})
		var got []string
		for _, b := range slices.Concat(chosen, skipped) {
			got = append(got, b.ID)
		}
		if strings.Join(got, ", not ") != want && (err == nil || !strings.Contains(want, " ") || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, %v; want %s", ref, got, err, want)
		}
	}
}

func TestARestoreByNameGoesByTheVolumesInUse(t *testing.T) {
	of := func(id, slot, volume string) cluster.Backup {
		return cluster.Backup{
			ID: id, Snapshot: id, Kind: cluster.BackupVolumes, State: cluster.BackupDone, Owner: "kv", Slot: slot,
			Volumes: []cluster.TransferVolume{{Name: "data" + slot, ID: volume}},
		}
	}
	volumes := []skepapi.NodeVolume{{Name: "data1", ID: "a", Services: []string{"kv"}}, {Name: "data2", ID: "b", Services: []string{"kv"}, Lost: true}}
	all := withoutReplaced([]cluster.Backup{of("first", "1", "a"), of("discarded", "1", "x"), of("second", "2", "b"), of("only", "3", "y")}, "kv", volumes)
	if len(all) != 3 || all[1].ID != "second" {
		t.Errorf("without those of replaced volumes: %v", all)
	}
	if lost := ofLostVolumes(all, volumes); len(lost) != 1 || lost[0].ID != "second" {
		t.Errorf("of lost volumes: %v", lost)
	}
}

func TestTheBackupOfAFormerReplicaDoesNotOverwriteASharedVolume(t *testing.T) {
	of := func(id, slot string, second int64) cluster.Backup {
		return cluster.Backup{
			ID: id, Snapshot: id, Kind: cluster.BackupVolumes, State: cluster.BackupDone, Owner: "db", Slot: slot, Requested: time.Unix(second, 0),
			Volumes: []cluster.TransferVolume{{Name: "own" + slot}, {Name: "shared"}},
		}
	}

	plan, err := chooseForService([]cluster.Backup{of("old1", "1", 1), of("old2", "2", 1), of("new1", "1", 2)}, nil, skepapi.ServiceRestore{Service: "db"})
	if err != nil || len(plan.Restores) != 1 || plan.Restores[0].Backup.ID != "new1" || !strings.Contains(fmt.Sprint(plan.Notes), "old2") {
		t.Errorf("%+v, %v", plan, err)
	}
}
