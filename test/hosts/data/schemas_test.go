//go:build root

package data

import (
	"fmt"
	"sync"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// migratingSite has a job that runs a statement, and a site that serves until the file /tmp/stop exists.
const migratingSite = `services:
  migrate:
    image: %[1]s
    entrypoint: [query, %[2]q]
    environment: {PASSWORD: "${%[3]s}", DB_HOST: %[4]s, VERSION: %[5]d}
    depends_on: {%[4]s: {condition: service_healthy}}
  web:
    image: busybox
    init: true
    command: sh -c 'echo %[5]d >/tmp/index.html; httpd -h /tmp; until test -e /tmp/stop; do sleep 0.2; done; exit 1'
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy:
      labels: {skep.http.host: %[4]s.test, skep.http.port: "80"}
      restart_policy: {delay: 1h}
`

func TestAWorseVersionStaysOnlyIfItsMigrationHasChangedTheDatabase(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	f.Do("m1", "gateway enable --no-acme")

	var all sync.WaitGroup // they mostly wait
	for _, db := range addedDatabases[:2] {
		all.Go(func() { t.Run(db.name, func(t *testing.T) { migrateAndFail(f.In(t), db) }) })
	}
	all.Wait()
}

func migrateAndFail(f *fleet.Fleet, db addedDatabase) {
	f.Load(db.base, "m1")
	f.Do("m1", "build -q -t "+db.image+" "+db.testdata(""))
	file := f.File("services:\n  web: {image: busybox}\n")
	f.Do("m1", "stack add -c "+file+" "+db.name)

	version := 0
	deploy := func(statement string) {
		version++
		site := f.File(fmt.Sprintf(migratingSite, db.image, statement, db.variable, db.name, version))
		f.Do("m1", "stack deploy --resolve-image never -c "+file+" -c "+site+" "+db.name)
	}
	deploy("CREATE TABLE notes (n int); CREATE TABLE schema_migrations (n int)")

	for _, c := range []struct {
		statement string
		stays     cluster.StayReason
	}{
		{"INSERT INTO notes VALUES (1)", ""},
		{"ALTER TABLE notes ADD m int", cluster.StaysMigrated},
		{"INSERT INTO schema_migrations VALUES (1)", cluster.StaysMigrated},
	} {
		deploy(c.statement)
		f.Do("m1", "exec "+f.Container(f.Running("m1", db.name+"_web", 1)[0])+" touch /tmp/stop")

		failure := awaitFailure(f, db.name)
		if failure.Code != cluster.FailedRegression || failure.Stays != c.stays {
			f.T.Errorf("after %q, the failure is %+v", c.statement, failure)
		}
		if c.stays != "" {
			f.Says("the schema of "+db.name+"_"+db.name+" has changed", "m1", "stack history "+db.name)
		}
	}
}

// awaitFailure returns the failure of the last deploy of a stack, once any automatic rollback has ended.
func awaitFailure(f *fleet.Fleet, stack string) (failure cluster.Failure) {
	f.Eventually("the deploy fails", func() string {
		var h skepapi.History
		if err := f.Call("m1", "GET", "/skep/stacks/"+stack+"/revisions", nil, &h); err != nil {
			return err.Error()
		}

		r := h.Revisions.Find(func(r *cluster.Revision) bool { return r.Cause == cluster.ByHand })
		if r.Failure == nil || h.Revisions.Current().Number != 0 {
			return "it is " + string(r.Phase)
		}
		failure = *r.Failure

		return ""
	})

	return failure
}
