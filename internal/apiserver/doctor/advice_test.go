package doctor

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAManagerInTroubleIsNotToldToForceANewCluster(t *testing.T) {
	for up, want := range []string{"repair the network", "repair the network", "write to its disk", "write to its disk"} {
		f := judge(3, up, "an error")[0]
		if f.Level != Error || !strings.Contains(f.Do, want) || strings.Contains(f.Do, "force-new-cluster") {
			t.Errorf("%d of 3 managers: %+v", up, f)
		}
	}
}

func TestOnlyAWorkerWithAnExpiredCertificateIsToldToLeave(t *testing.T) {
	now := time.Now()
	for _, node := range []string{"manager", "worker"} {
		for _, left := range []time.Duration{-time.Minute, time.Minute} {
			f := certificate(now.Add(left), now, swarm.Info{NodeID: node, RemoteManagers: []swarm.Peer{{NodeID: "manager"}}})[0]
			if strings.Contains(f.Do, "swarm leave") != (node == "worker" && left < 0) {
				t.Errorf("%s with %v left: %s", node, left, f.Do)
			}
		}
	}
}

func TestABackupIsASecondCopyOfTheState(t *testing.T) {
	for state, only := range map[cluster.BackupState]bool{cluster.BackupDone: false, cluster.BackupFailed: true} {
		f := oneManager([]*cluster.Backup{{Kind: cluster.BackupSwarm, State: state}})
		if strings.Contains(f.Text, "only copy") != only || strings.Contains(f.Do, "backup") != only {
			t.Errorf("with a backup that is %s: %+v", state, f)
		}
	}
}
