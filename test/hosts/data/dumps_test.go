//go:build root

package data

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// createOrders creates a table with rows when PostgreSQL has started.
func createOrders(f *fleet.Fleet, manager, service string, rows int) {
	f.T.Helper()
	f.Running(manager, service, 1)
	f.Do(manager, "exec "+service+".1 sh -c", fmt.Sprintf("until pg_isready; do sleep 0.5; done; "+
		"psql -c 'create table orders as select generate_series(1, %d) as id'", rows))
}

func TestARestoreLoadsDumps(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "old", "new")
	f.Swarm([]string{"old"}, nil)
	f.Load("postgres", "old", "new")
	share, phrase := t.TempDir(), backups.PassphraseFlag(f)
	f.Do("old", "backup target add --schedule @yearly --check never"+phrase+" share "+share)
	f.Do("old", "network create --driver overlay back")
	const create = "service create --detach --no-resolve-image --network back --name "
	for name, load := range map[string]string{"db": "psql -v ON_ERROR_STOP=1", "typo": "psql no_such_database"} {
		f.Do("old", create+name+" --mount src="+name+",dst=/var/lib/postgresql/data --keep-data --backup @yearly --backup-command pg_dump "+
			"--backup-load-command", load, "postgres")
	}
	for _, name := range []string{"db", "typo"} {
		createOrders(f, "old", name, 100000)
	}
	const count = "select count(*) from orders"
	f.Do("old", create+"app postgres sh -c", "until pg_isready -h db; do sleep 1; done; psql -h db -Atc '"+count+"' >/dev/shm/first 2>&1; sleep 9999")
	f.Do("old", create+"shared --mount type=bind,src="+t.TempDir()+",dst=/files postgres sleep 9999")
	f.Do("old", "backup run")

	result := f.Try("new", "swarm restore --drill --yes --advertise-addr eth0"+phrase+" --target "+share)
	hint := regexp.MustCompile(`service typo: .*no_such_database.*'skep backup accept typo'`)
	if result.Exit != 1 || !hint.MatchString(result.Err) || strings.Contains(result.Err, "service db:") || strings.Contains(result.Out, "No backup") {
		t.Fatalf("only the load of typo should fail: %+v", result)
	}
	if !strings.Contains(result.Out, "service shared waits") {
		t.Errorf("the plan does not name the mount that both swarms reach:\n%s", result.Out)
	}
	f.Prints("new", "service ps --no-trunc shared", "could write to the real swarm's storage")
	f.Running("new", "app", 1)
	f.Do("old", "service update --detach --no-resolve-image --publish-add 5432:5432 db")
	reachesRealSwarm := func(from string) bool { return f.Try(from, "exec app.1 pg_isready -h "+f.IP("old")).Exit == 0 }
	eventually(f, "the real database is published", func() bool { return reachesRealSwarm("old") })
	if reachesRealSwarm("new") {
		t.Error("a task of the drill reaches the real swarm")
	}
	eventually(f, "the application reaches its database", func() bool { return f.Try("new", "exec app.1 cat /dev/shm/first").Out != "" })
	if got := f.Do("new", "exec app.1 cat /dev/shm/first"); got != "100000" {
		t.Errorf("the application's first query got %q", got)
	}

	reachable := func() bool { return f.Try("new", "exec app.1 pg_isready -h typo").Exit == 0 }
	await.Warning(f, "new", true, "service typo", "the load command has exited with 2")
	if reachable() {
		t.Error("the empty database gets connections")
	}
	f.Do("new", "backup accept typo")
	eventually(f, "the database gets connections", reachable)
	await.Warning(f, "new", false, "started empty")

	f.Do("new", "backup target update --take-over share")
	eventually(f, "the tasks have a way out after the drill", func() bool { return reachesRealSwarm("new") })
}

// recipe returns the value that the guide has for a label of PostgreSQL.
func recipe(t *testing.T, label string) string {
	guide, err := os.ReadFile("../../../docs/operate/backups.md")
	found := regexp.MustCompile(`(?m)^ +` + label + `: (.*)`).FindSubmatch(guide)
	if found == nil {
		t.Fatalf("the guide has no %s: %v", label, err)
	}
	return string(found[1])
}

func TestBackupRestoreLoadsADump(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t)
	f.Env = []string{fleet.ShippedRestic}
	f.Skep("machine", "create", "m", "w")
	f.Swarm([]string{"m"}, []string{"w"})
	f.Load("postgres", "m", "w")
	share := t.TempDir()
	f.Do("m", "backup target add --schedule @yearly --check never"+backups.PassphraseFlag(f)+" share "+share)
	f.Do("m", "node update --availability pause m")
	f.Do("m", "service create --detach --no-resolve-image --name db --mount src=db,dst=/var/lib/postgresql/data --keep-data "+
		"--mount src=uploads,dst=/uploads --backup @yearly --backup-command", recipe(t, "skep.backup.command"), "postgres")
	createOrders(f, "m", "db", 1000)
	f.Do("m", "exec db.1 sh -c", "psql -c 'create role reader; grant select on orders to reader' && echo photo >/uploads/file")
	eventually(f, "the managers know the database", func() bool { return strings.Contains(f.Do("m", "volume ls --nodes --format json"), "PostgreSQL") })
	const refusal = "has the files of PostgreSQL"
	f.Refused(1, refusal, "m", "service scale db=2")
	f.Refused(125, refusal, "w", "run -v db:/var/lib/postgresql/data postgres")
	if r := f.Try("m", "service run --volumes db"); r.Exit == 0 || !strings.Contains(r.Err, refusal) {
		t.Errorf("the service's own command has run beside it: %+v", r)
	}
	f.Do("m", "service run --volumes db ls /var/lib/postgresql/data/PG_VERSION")
	f.Do("m", "node update --availability active m")
	f.Do("m", "backup run db")
	hasRows := func(want string) {
		t.Helper()
		if got := f.Do("m", "exec db.1 psql -Atc", "set role reader; select count(*) from orders", "-q"); got != want {
			t.Fatalf("%s rows, want %s", got, want)
		}
		f.OutputIs("photo", "m", "exec db.1 cat /uploads/file")
	}
	f.Do("m", "exec db.1 psql -c", "delete from orders where id > 10")
	f.Refused(1, "needs the label skep.backup.load-command", "m", "backup restore db")
	f.Do("m", "service update --detach --no-resolve-image db --backup-load-command", "psql no_such_database")

	f.Run("mv", share, share+".away")
	f.Refused(1, "The data is as it was", "m", "backup restore db")
	f.Run("mv", "-T", share+".away", share)
	hasRows("10")

	f.Refused(1, "no_such_database", "m", "backup restore --volume db db")
	hasRows("10")
	f.Do("m", "exec db.1 rm /uploads/file")
	f.Do("m", "service update --detach --no-resolve-image db --backup-load-command", recipe(t, "skep.backup.load-command"))
	f.Do("m", "backup restore db")
	hasRows("1000")

	f.Skep("machine", "kill", "w")
	f.Prints("m", "status", "'skep node recover w'")
	f.Do("m", "node recover --yes w")
	hasRows("1000")
	await.Warning(f, "m", false, "started empty")
}

// TestAMajorUpgradeOfPostgreSQL types the recipe of the guide.
func TestAMajorUpgradeOfPostgreSQL(t *testing.T) {
	fleet.OnlyInLongRun(t)
	testenv.NeedRoot(t)
	fleet.Parallel(t)
	f := fleet.New(t, "m")
	f.Swarm([]string{"m"}, nil)
	f.Load("postgres", "m")
	f.Load("postgres-17", "m")
	backups.AddShare(f, "m")
	deploy := func(major int) {
		f.Do("m", "stack deploy --resolve-image never shop -c", f.File(fmt.Sprintf(`volumes: {data: {}}
services:
  db:
    image: postgres:%d
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1}
    deploy:
      labels:
        skep.keep-data: "true"
        skep.backup: "@yearly"
        skep.backup.command: %s
        skep.backup.load-command: %s
`, major, recipe(t, "skep.backup.command"), recipe(t, "skep.backup.load-command"))))
	}
	deploy(15)
	createOrders(f, "m", "shop_db", 1000)
	guide, _ := os.ReadFile("../../../docs/operate/backups.md") // recipe has read it
	_, commands, _ := strings.Cut(string(guide), "A new major version of PostgreSQL")
	for _, line := range regexp.MustCompile(`(?m)^skep (.*)`).FindAllStringSubmatch(commands, 3) {
		f.Do("m", strings.Replace(line[1], "--image", "--no-resolve-image --image", 1))
	}
	deploy(17)
	f.OutputIs("17\n1000", "m", "exec shop_db sh -c", "cat $PGDATA/PG_VERSION; psql -Atc 'select count(*) from orders'")
	if history := f.Do("m", "stack history shop"); strings.Contains(history, "failed") {
		t.Errorf("a revision has failed:\n%s", history)
	}
}
