//go:build root

package data

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// upgradeApp writes a row several times a second, and notes each that the database has confirmed.
const upgradeApp = `services:
  app:
    image: client
    entrypoint: [sh, -c, 'while sleep 0.2; do psql "$$URL" -qAtc "INSERT INTO visits DEFAULT VALUES RETURNING id" >>/tmp/confirmed; done']
    stop_signal: SIGKILL
    environment: {URL: "postgresql://app:${POSTGRES_PASSWORD}@postgres:5432/app?connect_timeout=2"}
    healthcheck: {test: [CMD, id], interval: 1s}
`

func TestAnAddedPostgreSQLGetsANewMajorVersion(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("postgres-official", "m1")
	f.Load("postgres-official-17", "m1")
	f.Do("m1", "tag postgres:18 client")

	file := f.File(upgradeApp)
	f.Do("m1", "stack add -c "+file+" postgres")
	f.Do("m1", "stack seal --image client --image postgres:18 --image postgres:19 shop")
	deploy := "stack deploy --resolve-image never -c " + file + " shop"
	f.Do("m1", deploy)

	const asApp, asSuperuser = "exec shop_app.1 sh -c", "exec shop_postgres.1 psql -U postgres -qAt app -c"
	sql := func(statement string) string { return `psql "$URL" -qAtc "` + statement + `"` }
	f.Do("m1", asApp, sql("CREATE TABLE visits (id serial); CREATE EXTENSION pg_trgm"))
	f.Do("m1", asApp, sql("CREATE DATABASE app_queue"))
	f.Refused(1, "permission denied", "m1", asApp, sql("CREATE EXTENSION amcheck"))
	f.Do("m1", asSuperuser, "CREATE EXTENSION amcheck")
	f.Do("m1", asApp, sql("CREATE EXTENSION IF NOT EXISTS amcheck"))
	f.Says("1048576", "m1", "exec shop_postgres.1 df -Pk /dev/shm")

	// wantData checks the real version of the server, the rights of the application, and that no confirmed row is lost.
	wantData := func(version string) {
		t.Helper()
		f.Eventually("the application connects", func() string { return f.Try("m1", asApp, sql("SELECT 1")).Err })
		f.OutputIs(version, "m1", asApp, sql("SELECT current_setting('server_version_num')::int / 10000"))
		f.Refused(1, "pg_execute_server_program", "m1", asApp, sql("COPY visits TO PROGRAM 'id'"))
		f.Refused(2, "password authentication failed", "m1", asApp, `psql "$URL&user=postgres" -c "SELECT 1"`)

		f.Do("m1", asApp, sql("INSERT INTO visits DEFAULT VALUES RETURNING id")+" >>/tmp/confirmed")
		confirmed := strings.Fields(f.Do("m1", "exec shop_app.1 cat /tmp/confirmed"))
		f.OutputIs("t", "m1", asApp, sql("SELECT array_agg(id) @> '{"+strings.Join(confirmed, ",")+"}' AND count(DISTINCT id) = count(*) FROM visits"))
		if len(confirmed) != len(slices.Compact(slices.Sorted(slices.Values(confirmed)))) {
			t.Errorf("a number was confirmed twice, so its first row is lost: %v", confirmed)
		}
	}

	// The newer version has no such function, so it cannot load the view.
	f.Do("m1", asSuperuser, "CREATE VIEW obsolete AS SELECT pg_stat_get_buf_written_backend()")
	setTag(t, file, "18", "19")
	f.Refused(1, "from PostgreSQL 18 to 19", "m1", deploy)
	failed := f.Try("m1", deploy+" --yes")
	for _, want := range []string{"stays at PostgreSQL 18", "pg_stat_get_buf_written_backend() does not exist"} {
		if failed.Exit == 0 || !strings.Contains(failed.Err, want) {
			t.Fatalf("the deploy has exited with %d, and should fail with %q:\n%s", failed.Exit, want, failed.Err)
		}
	}
	wantData("15")
	f.OutputIs("18", "m1", "exec shop_postgres.1 ls /var/lib/postgresql")

	// This view keeps the load busy until it is cancelled.
	f.Do("m1", asSuperuser, "DROP VIEW obsolete; CREATE MATERIALIZED VIEW slow AS "+
		"SELECT 1 FROM pg_sleep(current_setting('server_version_num')::int / 170000 * 999)")
	f.Refused(2, "it waits for", "m1", deploy+" --yes --timeout 1s")
	f.Eventually("the load runs", func() string {
		if ps := f.Do("m1", "ps --no-trunc"); !strings.Contains(ps, "upgrade load") {
			return ps
		}
		return ""
	})
	f.Do("m1", "stack cancel shop")
	wantData("15")

	f.Do("m1", asSuperuser, "DROP MATERIALIZED VIEW slow")
	f.Do("m1", deploy+" --yes")
	wantData("17")
	f.OutputIs("app", "m1", asSuperuser, "SELECT datdba::regrole FROM pg_database WHERE datname = 'app_queue'")
	f.OutputIs("15", "m1", "exec shop_postgres.1 cat /var/lib/postgresql/replaced/18/docker/PG_VERSION")

	f.Do("m1", "stack rollback shop 1")
	wantData("17")
}

// setTag changes the tag of the last image of PostgreSQL in a file.
func setTag(t *testing.T, file, from, to string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	at := strings.LastIndex(string(text), "postgres:"+from)
	fleet.WriteFile(t, file, string(text[:at])+strings.Replace(string(text[at:]), from, to, 1))
}
