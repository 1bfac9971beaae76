//go:build root

package data

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// addedDatabase is a database from `skep stack add`. Its image is built from testdata/passwords, and has the client
// `query`, which connects over the network with $PASSWORD.
type addedDatabase struct {
	name, base, image, variable string
	// These are arguments of query. put has a verb for a number, which read prints.
	ping, put, read string
	dump, load      string // If dump is empty, the database has none.
}

const writeNote = "DROP TABLE IF EXISTS notes; CREATE TABLE notes AS SELECT %d AS n"

var addedDatabases = []addedDatabase{
	{
		name: "postgres", base: "postgres-official", image: "postgres:18", variable: "POSTGRES_PASSWORD",
		ping: "SELECT 1", put: writeNote, read: "SELECT n FROM notes",
		// The dump is of data from 1.3, whose superuser is app. It is loaded into a new database, where that is postgres.
		dump: "pg_dumpall -U app --clean --if-exists",
		load: `sh -c "sed -E '/^(CREATE|DROP) ROLE (IF EXISTS )?app;/d' | psql -U postgres -q -v ON_ERROR_STOP=1 postgres"`,
	},
	{
		name: "mariadb", base: "mysql", image: "mariadb:11.8", variable: "MARIADB_PASSWORD",
		ping: "SELECT 1", put: writeNote, read: "SELECT n FROM notes", dump: "dump", load: "as-root",
	},
	{name: "redis", base: "redis-8.0", image: "redis:8", variable: "REDIS_PASSWORD", ping: "PING", put: "SET n %d", read: "GET n"},
}

// All passwords begin with passwordMark.
const (
	passwordMark = "Sesame"
	oddPassword  = passwordMark + ` it's "odd" \n \\ $HOME $(id) ; % # -- pässwörd 密码 \`
)

func TestAnAddedDatabaseFollowsItsPassword(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	backups.AddShare(f, "m1")

	var all sync.WaitGroup // they mostly wait, so they take no places of parallel tests
	for _, db := range addedDatabases {
		all.Go(func() {
			t.Run(db.name, func(t *testing.T) {
				f := f.In(t)
				f.Load(db.base, "m1")
				f.Do("m1", "build -q -t "+db.image+" "+db.testdata(""))

				shop, staging := &passwordStack{db, f, "shop-" + db.name}, &passwordStack{db, f, "staging-" + db.name}
				backup := shop.changeRollBackAndRestore()
				staging.startOnCopy(backup)
				if db.dump != "" {
					staging.restoreDump()
				}
			})
		})
	}
	all.Wait()
}

func (db addedDatabase) testdata(file string) string {
	return filepath.Join(fleet.Repo(), "test/hosts/data/testdata/passwords", db.name, file)
}

// passwordStack is a stack with a database and the service app.
type passwordStack struct {
	addedDatabase
	f     *fleet.Fleet
	stack string
}

// changeRollBackAndRestore uses the file of release 1.3, in a sealed stack. It returns a backup with the note 1.
func (s *passwordStack) changeRollBackAndRestore() (backup string) {
	const first, second = passwordMark + "-1", passwordMark + "-2"

	s.f.Do("m1", "stack set "+s.stack, s.variable+"="+first)
	s.f.Do("m1", "stack seal --image "+s.image+" "+s.stack)
	s.deploy(s.testdata("1.3.yaml"), 1)
	s.write(1)
	backup = s.backUp()
	s.write(2)
	s.deploy(s.testdata("1.3.yaml"), 2)

	s.f.Do("m1", "stack set --apply "+s.stack, s.variable+"="+second)
	s.wantAccess("after the change", 2, first)

	s.f.Do("m1", "stack rollback "+s.stack+" 1")
	s.f.OutputIs("1 "+second, "m1", "exec "+s.stack+"_app.1 sh -c", "echo $VERSION $PASSWORD")
	s.wantAccess("after the rollback", 2, first)

	s.f.Do("m1", "backup restore "+backup)
	s.wantAccess("after the restore", 1, first)

	return backup
}

// startOnCopy uses the file of this release, with the data of another stack.
func (s *passwordStack) startOnCopy(backup string) {
	file := s.f.File("services:\n  app: {image: app}\n")
	s.f.Do("m1", "stack add -c "+file+" "+s.name)

	s.f.Do("m1", "stack set "+s.stack, s.variable+"="+oddPassword)
	s.f.Do("m1", "backup restore --as "+s.service()+"-data "+backup)
	s.deploy(file, 1)
	s.wantAccess("on a copy", 1, passwordMark+"-1")
}

// restoreDump restores a dump that has a former password.
func (s *passwordStack) restoreDump() {
	s.f.Do("m1", "service update --detach "+s.service(), "--backup-command", s.dump, "--backup-load-command", s.load)
	s.write(3)
	dump := s.backUp()
	s.write(4)

	s.f.Do("m1", "stack set --apply "+s.stack, s.variable+"="+passwordMark+"-3")
	s.f.Do("m1", "backup restore "+dump)
	s.wantAccess("after the load of a dump", 3, oddPassword)
}

func (s *passwordStack) service() string { return s.stack + "_" + s.name }

// deploy deploys a file with the database, and an application that tries once to connect when it starts.
func (s *passwordStack) deploy(file string, version int) {
	s.f.T.Helper()
	app := s.f.File(fmt.Sprintf(`services:
  app:
    image: %s
    init: true
    entrypoint: [sh, -c, "query '%s' >/tmp/output 2>&1; echo $$? >/tmp/status; exec sleep 9999"]
    healthcheck: {test: [CMD, cat, /tmp/status], interval: 1s}
    stop_signal: SIGKILL
    environment: {VERSION: %d, PASSWORD: "${%s}"}
    depends_on: {%s: {condition: service_healthy}}
`, s.image, s.ping, version, s.variable, s.name))

	s.f.Do("m1", "stack deploy --yes --resolve-image never -c "+file+" -c "+app+" "+s.stack)
}

func (s *passwordStack) write(note int) {
	s.f.T.Helper()
	s.f.Do("m1", "exec "+s.stack+"_app.1 query", fmt.Sprintf(s.put, note))
}

// backUp returns the id of a new backup.
func (s *passwordStack) backUp() string {
	s.f.T.Helper()
	_, after, _ := strings.Cut(s.f.Do("m1", "backup run "+s.service()), ": backup ")
	return strings.Fields(after)[0]
}

// wantAccess checks that the application connects and reads a note, that a former password is refused, and that no
// password is in a command or a log.
func (s *passwordStack) wantAccess(when string, note int, former string) {
	f, t, app := s.f, s.f.T, s.stack+"_app.1"
	t.Helper()

	if got := f.Do("m1", "exec "+app+" cat /tmp/status /tmp/output"); !strings.HasPrefix(got, "0") {
		t.Fatalf("%s, the first attempt of the application has failed: %s", when, got)
	}

	task := f.Running("m1", s.service(), 1)[0]
	f.Eventually("the application reads its note "+when, func() string {
		if got := f.Try("m1", "exec "+app+" query", s.read); strings.TrimSpace(got.Out) != fmt.Sprint(note) {
			return got.Out + got.Err
		}
		return ""
	})

	for _, password := range []string{former, ""} {
		if f.Try("m1", "exec -e", "PASSWORD="+password, app, "query", s.read).Exit == 0 {
			t.Errorf("%s, the password %q is accepted", when, password)
		}
	}
	if s.name == "mariadb" {
		f.Do("m1", "exec "+s.service()+".1 as-root -e", s.ping)
	}

	logs := f.Try("m1", "logs "+f.Container(task))
	for where, text := range map[string]string{
		"the command of the service":   f.Do("m1", "service inspect "+s.service()+" -f", "{{.Spec.TaskTemplate.ContainerSpec.Args}}"),
		"the command of the container": f.Do("m1", "inspect "+f.Container(task)+" -f", "{{.Path}} {{.Args}}"),
		"the arguments of a process":   f.Do("m1", "exec "+s.service()+".1 sh -c", "cat /proc/[0-9]*/cmdline || true"),
		"the log":                      logs.Out + logs.Err,
	} {
		if strings.Contains(text, passwordMark) || strings.Contains(text, fmt.Sprintf("%x", passwordMark)) {
			t.Errorf("%s, a password is in %s: %s", when, where, text)
		}
	}
}
