//go:build root

package manual

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// herokuApp has a page with its version, a variable and its customers. heroku.env is what Heroku's command prints.
var herokuApp = map[string]string{
	"Dockerfile": "FROM postgres:15\nWORKDIR /app\nCOPY --chmod=755 migrate serve send-report remove-personal-data ./\n" +
		"COPY --chmod=755 index.cgi /www/cgi-bin/\nENTRYPOINT [\"start-postgres\"]\nSTOPSIGNAL SIGKILL\nEXPOSE 3000\n",
	"Procfile":             "release: ./migrate\nweb: ./serve\n",
	"migrate":              "#!/bin/sh\npsql $DATABASE_URL -c 'CREATE TABLE IF NOT EXISTS customers (mail text)'\n",
	"serve":                "#!/bin/sh\nexec httpd -f -p $PORT -h /www\n",
	"send-report":          "#!/bin/sh\npsql $DATABASE_URL -c 'SELECT count(*) FROM customers'\n",
	"remove-personal-data": "#!/bin/sh\npsql $DATABASE_URL -c \"UPDATE customers SET mail = 'nobody'\"\n",
	"index.cgi":            herokuPage("one"),
	"heroku.env":           "DATABASE_URL='postgres://u:p@db.invalid:5432/d'\nHEROKU_APP_NAME=shop\nMAIL_KEY='live key'\n",
}

func herokuPage(version string) string {
	return "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\n" +
		"echo " + version + ", $MAIL_KEY, $(psql $DATABASE_URL -qAtc 'SELECT mail FROM customers')\n"
}

// TestFromHeroku types docs/migrate/from-heroku.md, with the import and the staging of the first month.
func TestFromHeroku(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("postgres", "m1")
	f.Load("postgres-official", "m1")
	f.Do("m1", "gateway enable "+testca.Start(f, "m1", 0).Flags)
	backups.AddShare(f, "m1")

	dir := filepath.Join(t.TempDir(), "shop")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range herokuApp {
		fleet.WriteFile(t, filepath.Join(dir, name), text)
	}

	// The node has the images, and must not ask Docker Hub about them.
	own := strings.NewReplacer("stack deploy", "stack deploy --resolve-image never")
	g := &guide{f: f, own: own, dir: dir, blocks: blocksOf(t, "docs/migrate/from-heroku.md")}
	console := slices.IndexFunc(g.blocks, func(b block) bool { return strings.Contains(b.text, "service run") })
	g.blocks = slices.Insert(g.blocks, console, blockWith(t, tutorialPage, "pg_restore"))
	g.blocks = append(g.blocks, blockWith(t, stagingPage, "stack copy"), blockWith(t, stagingPage, "stack promote"))
	for i := range g.blocks {
		g.blocks[i].on = "m1"
	}
	shows := func(stack, want string) {
		t.Helper()
		f.Says(want, "m1", "exec "+stack+"_web.1 /www/cgi-bin/index.cgi")
	}

	g.typeUntil("stack add postgres")
	makeHerokuDump(f, dir)
	g.typeUntil("pg_restore")
	g.typeUntil("service run")
	shows("shop", "one, live key, ann@example.com")

	services := g.blocks[1].text + blockWith(t, stagingPage, "post-copy").text
	g.blocks[1].file, g.blocks[1].text = "compose.skep.yaml", withServices(t, filepath.Join(dir, "compose.skep.yaml"), services)
	g.typeUntil("job run")
	g.typeUntil("stack copy")
	shows("staging", "one, test-key, nobody")

	fleet.WriteFile(t, filepath.Join(dir, "index.cgi"), herokuPage("two"))
	if out := g.typeUntil("stack promote"); !strings.Contains(out, "https://www.example.com") {
		t.Errorf("the stack has lost a host name:\n%s", out)
	}
	shows("staging", "two, test-key, nobody")

	// The image outlasts the stack that has built it.
	image := "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} "
	f.OutputIs(f.Do("m1", image+"staging_web"), "m1", image+"shop_web")
	f.Do("m1", "stack rm --purge --yes staging")
	f.Do("m1", "image prune --all --force")
	f.Do("m1", "service update --force --quiet shop_web")
	shows("shop", "two, live key, ann@example.com")

	f.Do("m1", "backup run shop_postgres")
	f.Do("m1", "backup check shop")
	g.finished()
}

// makeHerokuDump writes latest.dump, an archive whose table belongs to a role that the stack lacks.
func makeHerokuDump(f *fleet.Fleet, dir string) {
	const exec = "skep exec shop_postgres.1 "
	typeBlock(f, dir, block{at: "the dump", on: "m1", text: exec + `psql -U postgres -c 'CREATE ROLE heroku' -c 'CREATE DATABASE old'
` + exec + `psql -U postgres old -c "CREATE TABLE customers AS SELECT 'ann@example.com' AS mail" -c 'ALTER TABLE customers OWNER TO heroku'
` + exec + `pg_dump -U postgres -Fc old >latest.dump
` + exec + `psql -U postgres -c 'DROP DATABASE old' -c 'DROP ROLE heroku'
`})
}

// withServices returns a Compose file with more services, as a reader would edit it.
func withServices(t *testing.T, file, services string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	return strings.Replace(string(text), "services:\n", "services:\n"+services, 1)
}
