package backup

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func (g stage) requestBeforeDeploy() (id string) {
	runs := OfService(g.View(), g.View().Service("db"), g.View().Target("s3"))
	runs[0].BeforeDeploy = true
	g.Write(Request(runs, time.Now(), g.NewID)...)
	return runs[0].ID
}

func TestBackupsBeforeDeploysPushOutOnlyEachOther(t *testing.T) {
	for _, rebuilt := range []bool{false, true} {
		withArchive(t, "last=1", noFloor, func(a *archive) {
			a.backUp(day, "nightly", 100)
			a.deploying = true
			for i := range 12 {
				if b := a.backUp(time.Minute, fmt.Sprint(i), 100); rebuilt {
					a.Write(store.Backups.Delete(store.Backups.Get(a.View(), b.ID)))
				}
			}
			a.prune("nightly 2 3 4 5 6 7 8 9 10 11")
		})
	}
}

func TestBackupsBeforeDeploysLeaveTheScheduleAlone(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		g.requestBeforeDeploy()
		g.want(0, cluster.BackupFailed, "db")
		g.want(2*time.Hour, "", "") // it is not repeated
		g.want(time.Hour, cluster.BackupFailed, "db")
		g.requestBeforeDeploy()
		g.want(0, cluster.BackupDone, "db")
		g.want(time.Hour, cluster.BackupDone, "db swarm") // the nightly one is
	})
}

func TestABackupBeforeADeployWaitsLittle(t *testing.T) {
	simulate(t, func(g stage) {
		g.AddDatabase("db", "a", nightly)
		g.want(0, "", "swarm")
		prune := &cluster.Backup{Kind: cluster.BackupPrune, Target: "s3", Repository: "services/db"}
		g.Write(Request([]*cluster.Backup{prune}, time.Now(), g.NewID)...)
		g.requestBeforeDeploy()
		g.want(0, cluster.BackupDone, "db prune")

		g.Start("db", 1, "a", cluster.StatePreparing)
		id := g.requestBeforeDeploy()
		g.after(0)
		g.after(deployPatience)
		if b := store.Backups.Get(g.View(), id); b.State != cluster.BackupFailed {
			g.t.Errorf("without its task it is %s: %s", b.State, b.Err)
		}
	})
}
