//go:build root

package data

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// callerStack has a database on NODE, and an application that calls a URL each second and counts its attempts. The URL
// has the application's host name, which differs in each task.
const callerStack = `volumes: {data: {}}
x-skep: {paths: {./site: files}}
services:
  db:
    image: postgres:15
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, start_period: 1m}
    deploy: {placement: {constraints: [node.labels.data == yes]}}
  app:
    image: busybox
    init: true
    volumes: ["./site:/site:ro"]
    command: [sh, -c, "while sleep 1; do timeout 1 wget -q -O- --post-data {} %s/$$(hostname); echo >>/tmp/attempts; done"]
`

func TestAClosedCopyMakesNoCallAndATornBackupIsFound(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m", "w")
	f.Swarm([]string{"m"}, []string{"w"})
	f.Load("postgres", "m", "w")
	f.Load("busybox", "m", "w")
	f.Do("m", "node update --label-add data=yes w")
	backups.AddShare(f, "m")

	in, dir := inbox.Start(f, "m"), t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "site"), 0o755); err != nil {
		t.Fatal(err)
	}
	fleet.WriteFile(t, filepath.Join(dir, "site", "page"), "uploaded")
	fleet.WriteFile(t, filepath.Join(dir, "compose.yaml"), fmt.Sprintf(callerStack, in.URL))
	f.Do("m", "stack deploy --resolve-image never -c "+filepath.Join(dir, "compose.yaml")+" shop")
	createOrders(f, "m", "shop_db", 1000)

	f.Step("an isolated copy", func(f *fleet.Fleet) {
		source := f.Running("m", "shop_db", 1)[0].ID
		f.Do("m", "stack copy shop trial")
		f.OutputIs("1000", "m", "exec trial_db.1 psql -Atc", "select count(*) from orders")
		f.OutputIs("uploaded", "m", "exec trial_app.1 cat /site/page")
		f.Do("m", "exec trial_app.1 nc -w 2 db 5432 -e true")

		eventually(f, "five attempts of the copy", func() bool {
			return f.Try("m", "exec trial_app.1 sh -c", "test $(wc -l </tmp/attempts) -ge 5").Exit == 0
		})
		ofSource, ofCopy := f.Do("m", "exec shop_app.1 hostname"), f.Do("m", "exec trial_app.1 hostname")
		if len(in.Calls(ofSource)) == 0 || len(in.Calls(ofCopy)) > 0 {
			f.T.Errorf("the source has made %d calls, and the copy %d", len(in.Calls(ofSource)), len(in.Calls(ofCopy)))
		}

		database, _, _ := strings.Cut(f.Do("m", "service inspect -f", "{{(index .Endpoint.VirtualIPs 0).Addr}}", "shop_db"), "/")
		for _, target := range []string{database + " 5432", f.IP("m") + " 2377"} {
			f.Do("m", "exec shop_app.1 nc -w 2 "+target+" -e true")
			if r := f.Try("m", "exec trial_app.1 nc -w 2 "+target+" -e true"); r.Exit == 0 {
				f.T.Errorf("the copy reaches %s", target)
			}
		}

		f.Do("m", "exec trial_db.1 psql -c", "delete from orders")
		f.OutputIs("1000", "m", "exec shop_db.1 psql -Atc", "select count(*) from orders")
		if f.Running("m", "shop_db", 1)[0].ID != source {
			f.T.Error("the copy has restarted its source")
		}
		f.Do("m", "stack rm --volumes --yes trial")
	})

	f.Step("a copy to another node", func(f *fleet.Fleet) {
		other := filepath.Join(dir, "other.yaml")
		fleet.WriteFile(f.T, other, strings.Replace(fmt.Sprintf(callerStack, in.URL), "node.labels.data == yes", "node.role == manager", 1))
		f.Do("m", "stack deploy --resolve-image never -c "+other+" staging")

		f.Do("m", "stack copy --yes shop staging")
		f.OutputIs("1000", "m", "exec staging_db.1 psql -Atc", "select count(*) from orders")
		f.Do("m", "stack rm staging")
	})

	f.Step("the restore check", func(f *fleet.Fleet) {
		f.Do("m", "backup run shop_db")
		f.Says("was restored and started", "m", "backup check shop")

		// A server that runs does not read this file again.
		f.Do("m", "exec shop_db.1 sh -c", "echo 9 >/var/lib/postgresql/data/PG_VERSION")
		f.Do("m", "backup run shop_db")
		f.Do("m", "backup check")
		f.Refused(1, "database files are incompatible with server", "m", "backup check shop")
		await.Warning(f, "m", true, "the backup of stack shop does not start")

		eventually(f, "the copy is removed", func() bool { return !strings.Contains(f.Do("m", "volume ls --nodes"), "-check-") })
	})
}
