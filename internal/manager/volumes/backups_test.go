package volumes

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestADeployNeitherStopsAServiceNorStandsInForItsUser(t *testing.T) {
	const daily = labels.Backup + "=@daily"
	l := newLeader(t)
	l.AddDatabase("db", "a", daily)
	l.AddDatabase("stopped", "a", daily, labels.BackupMethod+"=stop")
	l.AddDatabase("unloaded", "a", daily, labels.BackupCommand+"=dump")
	c := *l.View().Cluster()
	c.UnloadedDumps = map[string][]string{"unloaded": {"b1"}}
	l.Write(store.PutCluster(&c))
	run := func(service string, beforeDeploy bool) ([]cluster.Backup, error) {
		return l.api.Run(t.Context(), RunRequest{Kind: cluster.BackupVolumes, Service: service, BeforeDeploy: beforeDeploy})
	}
	for _, service := range []string{"stopped", "unloaded"} {
		if _, err := run(service, true); !errdefs.IsConflict(err) {
			t.Errorf("%s: %v", service, err)
		}
	}
	for _, beforeDeploy := range []bool{true, false} {
		if runs, err := run("db", beforeDeploy); err != nil || runs[0].BeforeDeploy != beforeDeploy {
			t.Errorf("before a deploy: %t: %+v, %v", beforeDeploy, runs, err)
		}
	}
}
