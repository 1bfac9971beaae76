package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

func renamed(r release) string { return strings.ReplaceAll(r.String(), "data:", "pgdata:") }

func TestACommitWithRisksIsHeldUntilItIsAccepted(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})
		s.push(strings.NewReplacer("${LOG:-info}", "$KEY", `skep.backup: "@yearly"`, "").Replace(renamed(release{version: 2})))
		s.runs(1, 1)
		contains(s.t, s.Do("m1", "stack history shop"), "(blocked)", "takes the place of shop_data", "KEY is not set", "its schedule of backups ends")
		contains(s.t, s.Try("m1", "status").Out, "skep stack accept shop")
		s.Do("m1", "stack restart shop web")
		contains(s.t, s.Try("m1", "status").Out, "skep stack accept shop")
		s.Do("m1", "stack redeploy --current shop") // values still reach the commit that runs
		s.Refused(2, "is blocked", "m1", "stack redeploy shop")
		s.Says("Stack shop serves", "m1", "stack accept shop")
		s.runs(2, 1, 2)
		s.Refused(1, "nothing to accept", "m1", "stack accept shop")
	})
}

func TestARiskToDataStopsAScript(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1}))
		line := "stack deploy shop -c " + s.File(renamed(release{version: 2}))
		s.Refused(1, "nothing was changed", "m1", line+" --strict")
		s.Refused(1, "takes the place of shop_data", "m1", line)
		s.runs(1, 1)

		s.Do("m1", line+" --yes")
		s.runs(2, 1, 2)
	})
}

func TestARollbackKeepsARenamedVolume(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1}))
		s.Do("m1", "stack deploy --yes shop -c "+s.File(renamed(release{version: 2})))
		s.Do("m1", "volume rename shop_data shop_pgdata")
		contains(s.t, s.Try("m1", "stack rollback shop").Err, "keeps the volume shop_pgdata")
		contains(s.t, s.Do("m1", "exec shop_db.1 cat /d/schema"), "1")
	})
}

func TestUsersChooseTheCommitThatRuns(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		first := s.follow(release{version: 1})
		s.Do("m1", "stack pause shop")
		s.push(release{version: 2}.String(), "v2")
		s.push(release{version: 3}.String())
		s.runs(1, 1)
		s.Refused(1, "is no tag", "m1", "stack redeploy shop v9")
		s.Do("m1", "stack redeploy shop v2")
		s.runs(2, 1, 2)
		s.Do("m1", "stack redeploy shop "+first[:7])
		s.runs(1, 1, 2)
		s.Do("m1", "stack resume shop")
		time.Sleep(2 * time.Second)
		s.runs(3, 1, 2, 3)

		s.push(release{version: 4}.String())
		s.Do("m1", "stack cancel shop") // while it is cloned
		s.runs(3, 1, 2, 3)
		s.push(release{version: 5, seconds: 60}.String())
		time.Sleep(30 * time.Second)
		s.Do("m1", "stack cancel shop") // while it migrates
		s.runs(3, 1, 2, 3, 5)
		s.Says("cancelled", "m1", "stack history --commits shop")
		s.Refused(1, "under way", "m1", "stack cancel shop")
	})
}

func TestACommitThatNeverBecomesReadyGoesBack(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})
		s.push(strings.Replace(release{version: 2}.String(), "  web:\n", "  web:\n    healthcheck: {test: 'false', start_period: 9h, start_interval: 1m}\n", 1))
		s.runs(1, 1, 2)
		s.Says("does not serve within 10 minutes", "m1", "stack history shop")
	})
}

func TestATagThatHasLeftTheHistoryRunsNoOldMigration(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})
		migrations := []int{1}
		for version := 2; version <= 14; version++ {
			s.push(release{version: version}.String(), fmt.Sprint("v", version))
			s.settle()
			migrations = append(migrations, version)
		}
		s.Do("m1", "stack redeploy shop v2")
		s.runs(2, migrations...)
	})
}

func TestARollbackOfACommitYieldsToTheNextDeploy(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		slow := strings.Replace(release{version: 1}.String(), "  web:\n", "  web:\n    healthcheck: {test: 'true', interval: 5m}\n", 1)
		s.follow(release{version: 1})
		s.settle()
		s.push(slow)
		s.settle()
		s.push(strings.Replace(release{version: 2, broken: true}.String(), "  web:\n", "  web:\n    deploy: {update_config: {order: stop-first}}\n", 1))
		back, _ := s.await(func(st, _ *cluster.Revision) bool { return st.BackTo != 0 })
		s.push(release{version: 3}.String())
		s.runs(3, 1, 1, 2, 3)
		if !back.Phase.UnderWay() || time.Since(back.Began()) > 4*time.Minute {
			s.t.Errorf("the commit did not overtake the rollback %+v", back)
		}

		s.push(release{version: 4, seconds: 30}.String())
		s.await(func(_, run *cluster.Revision) bool { return run.Phase.UnderWay() })
		s.Refused(2, "exit (3)", "m1", s.deploy(release{version: 5, broken: true}))
		if st, run := s.settle(); st.RollsBack <= run.Number || run.Phase != cluster.Superseded || run.RolledBackBy != 0 {
			s.t.Errorf("the deploy by hand %+v counts for the run %+v", st, run)
		}
	})
}
