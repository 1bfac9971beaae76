package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAMigrationWaitsForTheNodeOfALocalRestorePoint(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		deploy := func(version int) string { return deployLocal + f.File(fmt.Sprintf(twoDatabases, version)) + " shop" }
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", deploy(0))
		writeBoth(f, "old")
		time.Sleep(time.Minute)

		f.Skep("machine", "kill", "w1")
		await.Nodes(f, "m1", "m1 Ready Leader", "w1 Down")
		f.Try("m1", deploy(1)+" --timeout 1m")
		f.Skep("machine", "start", "w1")

		f.Prints("m1", "stack history --format {{.Number}}:{{.Phase}} shop", "2:served")
		writeBoth(f, "new")
		f.Do("m1", "stack rollback --data --yes shop")
		f.OutputIs("old", "m1", "exec shop_db.1 cat /d/file")
	})
}

func TestARemovedStackWithoutATargetMigratesOnlyIfThatIsAccepted(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file := fmt.Sprintf(twoDatabases, 0)
		f.Do("m1", deployLocal+f.File(file)+" shop")
		writeBoth(f, "row")
		time.Sleep(2 * time.Minute)
		f.Do("m1", "stack rm --detach=false shop")

		migrate := deployLocal + f.File(strings.Replace(file, `"true"`, `"echo migrate"`, 1)) + " shop"
		f.Refused(1, "gets no backup before the migration", "m1", migrate)
		f.Do("m1", migrate+" --yes")
	})
}

func TestARestorePointOnALostNodeIsNotOffered(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability pause m1")
		for version := range 2 {
			f.Do("m1", deployLocal+f.File(fmt.Sprintf(twoDatabases, version))+" shop")
		}
		time.Sleep(time.Minute)

		lost := f.Running("m1", "shop_db", 1)[0].Node
		f.Says("only on "+lost, "m1", "backup ls shop_db")
		f.Skep("machine", "kill", lost)
		f.Prints("m1", "service ps --no-trunc shop_db", "skep node recover")
		f.Do("m1", "node recover --yes "+lost)

		before := f.Do("m1", "stack history --format {{.Revision}} shop")
		f.Refused(1, "on the disk of node "+lost, "m1", "stack rollback --data --yes shop")
		f.OutputIs(before, "m1", "stack history --format {{.Revision}} shop")
	})
}
