package scenarios

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
)

// resume lets a removed stack follow git again, and returns the revision of its commit once that cannot go on.
func (s shop) resume() *cluster.Revision {
	s.Do("m1", "stack resume shop")
	_, commit := s.await(func(_, commit *cluster.Revision) bool {
		return commit.Phase == cluster.Blocked || commit.Phase.Serves() || commit.Phase.Ended()
	})

	return commit
}

func TestARemovedStackIsBackedUpBeforeItsNextMigration(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		s.Do("m1", "backup run shop_db")
		s.Do("m1", "stack rm shop")
		time.Sleep(time.Minute)
		s.push(release{version: 2}.String())

		if r := s.resume(); !r.Phase.Serves() || !r.BackedUp() {
			s.t.Fatalf("the commit is %s, with the restore points %+v: %+v", r.Phase, r.RestorePoints, r.Blocked)
		}
		s.runs(2, 1, 2)
	})
}

func TestARemovedStackIsAlsoBackedUpBeforeAMigrationThatLooksTheSame(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", s.deploy(release{version: 1}))
		s.Do("m1", "stack rm shop")
		time.Sleep(time.Minute)

		if r := printedRevision(s.t, s.Fleet, 0, s.deploy(release{version: 1})); !r.BackedUp() {
			s.t.Errorf("its restore points are %+v", r.RestorePoints)
		}
	})
}

func TestARemovedStackSaysThatItsBranchIsOlderThanItsData(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		s.Do("m1", s.deploy(release{version: 2}))
		s.Do("m1", "stack rm shop")
		time.Sleep(time.Minute)

		r := s.resume()
		contains(s.t, strings.Join(r.Warnings, "\n"), "runs on data that another version has migrated")
		s.runs(1, 1, 2)
	})
}

func TestAPushSaysThatItReplacesARollback(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		in := inbox.Start(s.Fleet, "m1")
		s.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
		s.follow(release{version: 1})
		s.push(release{version: 2}.String())
		s.runs(2, 1, 2)
		s.Do("m1", "stack rollback shop")

		for version := 3; version <= 4; version++ {
			s.push(release{version: version}.String())
			s.settle()
			time.Sleep(10 * time.Minute)
		}

		const text = "it has replaced the rollback to revision 1"
		if history := s.Do("m1", "stack history shop"); strings.Count(history, text) != 1 {
			s.t.Errorf("the history is:\n%s", history)
		}
		calls := slices.DeleteFunc(in.Calls("all"), func(c inbox.Call) bool { return c.Kind != "replaced" })
		if len(calls) != 1 || !strings.Contains(calls[0].Reason, text) {
			s.t.Errorf("the messages are %+v", calls)
		}
	})
}
