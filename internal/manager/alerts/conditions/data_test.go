package conditions

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func checkDetail(t *testing.T, name, got, want string) {
	t.Helper()
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("%s: condition %q, want %q", name, got, want)
	}
}

func TestATaskWithoutItsDataIsACondition(t *testing.T) {
	const without = "it runs on node b without the data that its volume data has on node a"
	for name, c := range map[string]struct {
		replicas                uint64
		label, home, left, want string
	}{
		"at home":                    {replicas: 1, home: "b"},
		"just started":               {replicas: 1, home: "a", want: without},
		"left behind":                {replicas: 1, home: "b", left: "a", want: without},
		"the data does not matter":   {replicas: 1, home: "b", left: "a", label: labels.KeepData + "=false"},
		"replicas that share a name": {replicas: 2, home: "a"},
	} {
		s, o := volumetest.New(t, "a", "b"), volumetest.Volume("data", c.home, "a", "b")
		o.Left = c.left
		s.AddService("db", c.replicas, []string{"data"}, strings.Fields(c.label)...)
		s.Start("db", 1, "b", cluster.StateRunning)
		s.Write(store.PutVolume(o))
		checkDetail(t, name, data(s.View(), s.View().Service("db")), c.want)
	}
}

func TestFailedAndOverdueBackupsAreConditions(t *testing.T) {
	s := volumetest.New(t, "a")
	s.AddDatabase("db", "a", labels.Backup+"=@every 24h")
	now := time.Now()
	after := func(d time.Duration, step, want string) {
		t.Helper()
		now = now.Add(d)
		got, _ := backups(now, s.View(), s.View().Service("db"))
		checkDetail(t, step, got, want)
	}
	add := func(kind cluster.BackupKind, state cluster.BackupState, err string) {
		s.Write(store.Backups.Create(&cluster.Backup{
			ID: s.NewID(), Kind: kind, Target: "s3", Repository: "services/db", Service: "db", State: state, Requested: now, Err: err,
		}))
	}
	after(0, "no target", "the swarm has no target for backups")
	s.Write(store.BackupTargets.Create(&cluster.BackupTarget{ID: "s3", Name: "s3"}))
	after(0, "no run yet", "")
	add(cluster.BackupVolumes, cluster.BackupFailed, "disk full")
	after(time.Hour, "failed", "has failed: disk full")
	add(cluster.BackupVolumes, cluster.BackupRunning, "")
	after(time.Hour, "the next one runs", "has failed: disk full")
	add(cluster.BackupVolumes, cluster.BackupDone, "")
	after(time.Hour, "done", "")
	add(cluster.BackupCheck, cluster.BackupFailed, "damaged")
	after(0, "failed check", "the check of its backups has failed: damaged")
	after(24*time.Hour, "a run does not end", "is overdue: it still runs")
}
