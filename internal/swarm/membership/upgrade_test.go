package membership

import (
	"bytes"
	"testing"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestWhichManagersKeepAnOldStateFromBeingConverted(t *testing.T) {
	for name, c := range map[string]struct {
		format                   uint32
		upgraded, answers, waits bool
	}{
		"an upgraded one":                {format: store.InitialFormat, upgraded: true, answers: true},
		"one that is not upgraded":       {format: 15, answers: true, waits: true},
		"one that is down":               {format: 15},
		"one that is down, and runs 0.1": {format: store.InitialFormat, waits: true},
	} {
		if err := checkManagerUpgraded("m2", c.format, c.upgraded, c.answers); (err != nil) != c.waits {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestABackupOfAnEarlierReleaseIsConvertedWhenItIsRead(t *testing.T) {
	old := store.New()
	err := old.Apply(1, store.Entry{Changes: []store.Change{
		store.PutCluster(&cluster.Cluster{ID: "c", Spec: &api.Spec{}, Format: 13}),
		store.Services.Create(&cluster.Service{ID: "db", Spec: &api.ServiceSpec{
			Annotations: api.Annotations{Name: "db", Labels: map[string]string{labels.OldBackupPause: "5s"}},
		}}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	backup := bytes.NewBufferString(backupMagic + "\x02{}")
	if err := old.Freeze().Write(backup); err != nil {
		t.Fatal(err)
	}

	st, err := readState(backup)
	if err != nil {
		t.Fatal(err)
	}

	v := st.View()
	if got := v.Service("db").Spec.Labels; v.Format() != cluster.PreviousFormat || got[labels.BackupFreezeLimit] != "5s" {
		t.Errorf("format %d, labels %v", v.Format(), got)
	}
}
