package scenarios

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// mallVersion is a version of an application with a database, a migration, a site and a scheduled job.
type mallVersion struct {
	number int
	// cleaning is the script of the site's hook post-copy, or "".
	cleaning string
	// dbLabels and more are added to the labels of the database, and to the services.
	dbLabels, more string
}

// hideCustomers takes long enough for a test to look at the stacks meanwhile.
const hideCustomers = "sleep 20; echo nobody >/d/rows"

func (v mallVersion) String() string {
	hook := ""
	if v.cleaning != "" {
		hook = fmt.Sprintf(`, skep.hook.post-copy: "sh -c '%s'"`, v.cleaning)
	}

	return fmt.Sprintf(`x-app: &app
  image: busybox:v%[1]d
  init: true
  environment: {MODE: "${MODE}"}
  secrets: [token]
  configs: [{source: version, target: /version}]
volumes: {data: {}}
secrets: {token: {file: ./token}}
configs: {version: {content: v%[1]d}}
services:
  db:
    image: busybox
    init: true
    command: sh -c 'touch /d/PG_VERSION; touch /d/rows; if test -e /d/torn; then echo invalid page; exit 5; fi; sleep 1000d'
    volumes: ["data:/d"]
    deploy: {labels: {skep.backup: "@yearly"%[3]s}}
  migrate: {<<: *app, command: sh -c 'echo %[1]d >/d/schema', volumes: ["data:/d"], depends_on: [db], deploy: {labels: {skep.backup: "false"}}}
  nightly: {<<: *app, command: "true", deploy: {labels: {skep.schedule: "0 3 * * *"}}}
  web:
    <<: *app
    command: sh -c 'webserver -graceful -version $$(cat /version)-$$MODE-$$(cat /site/page)'
    volumes: ["data:/d", "./site:/site:ro"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {labels: {skep.http.host: "${SKEP_HOST}", skep.http.port: "80", skep.http.tls: "off", skep.backup: "false"%[2]s}}
%[4]s`, cmp.Or(v.number, 1), hook, v.dbLabels, v.more)
}

// mall is a swarm with the stack live, whose database has the row "customer".
type mall struct {
	*fleet.Fleet
	t   *testing.T
	dir string
}

func inMall(t *testing.T, names string, first mallVersion, scenario func(mall)) {
	inSwarm(t, names, func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		backups.AddShare(f, "m1")

		m := mall{f, t, t.TempDir()}
		if err := os.Mkdir(filepath.Join(m.dir, "site"), 0o755); err != nil {
			t.Fatal(err)
		}

		m.store("live")
		m.Do("m1", m.deploy("live", first))
		m.write("live", "customer")
		scenario(m)
	})
}

// store gives a stack values and a host name of its own.
func (m mall) store(stack string) {
	m.Do("m1", fmt.Sprintf("stack set %s MODE=%[1]s --host-name %[1]s.test --secret token=%s", stack, m.File("token of "+stack)))
}

// deploy writes the files of a version, and returns the command that deploys them.
func (m mall) deploy(stack string, v mallVersion) string {
	file := filepath.Join(m.dir, "compose.yaml")
	fleet.WriteFile(m.t, file, v.String())
	fleet.WriteFile(m.t, filepath.Join(m.dir, "site", "page"), fmt.Sprint("page", cmp.Or(v.number, 1)))

	return "stack deploy -c " + file + " " + stack
}

// addStaging deploys the stack staging, whose database has the row "tester".
func (m mall) addStaging(v mallVersion) {
	m.store("staging")
	m.Do("m1", m.deploy("staging", v))
	m.write("staging", "tester")
}

func (m mall) write(stack, row string) {
	m.Do("m1", "exec "+stack+"_db.1 sh -c", "echo "+row+" >/d/rows")
}

// has checks the row and the schema in the database of a stack.
func (m mall) has(stack, row string, schema int) {
	m.t.Helper()
	m.OutputIs(fmt.Sprint(row, "\n", schema), "m1", "exec "+stack+"_db.1 sh -c", "cat /d/rows; cat /d/schema")
}

// serves checks that a stack's site has the code and the files of a version, and its own values.
func (m mall) serves(stack string, number int) {
	m.t.Helper()
	if a, want := visitors.Get(m.Fleet, "m1", "http://"+stack+".test/"), fmt.Sprintf("v%d-%s-page%[1]d", number, stack); a.Version != want {
		m.t.Fatalf("want %s, got %v", want, a)
	}
	m.OutputIs("token of "+stack, "m1", "exec "+stack+"_web.1 cat /run/secrets/token")
}

func (m mall) history(stack string) cluster.History {
	var h skepapi.History
	if err := m.Call("m1", "GET", "/skep/stacks/"+stack+"/revisions", nil, &h); err != nil {
		m.t.Fatal(err)
	}

	return h.Revisions
}

// hasOnly waits until no service, volume, secret, config or seal is left of other stacks than these.
func (m mall) hasOnly(stacks ...string) {
	m.t.Helper()
	m.Eventually("the removal of temporary copies", func() string {
		lists := []string{"service ls --format {{.Name}}", "secret ls --format {{.Name}}", "config ls --format {{.Name}}"}
		var names []string
		for _, list := range lists {
			names = append(names, strings.Fields(m.Do("m1", list))...)
		}

		var volumes []skepapi.NodeVolume
		var seals []skepapi.SealStatus
		if err := cmp.Or(m.Call("m1", "GET", "/skep/volumes", nil, &volumes), m.Call("m1", "GET", "/skep/seals", nil, &seals)); err != nil {
			return err.Error()
		}
		for _, v := range volumes {
			names = append(names, v.Name)
		}
		for _, s := range seals {
			names = append(names, s.Stack+"_")
		}

		return strings.Join(slices.DeleteFunc(names, func(name string) bool {
			isOf := func(stack string) bool {
				return strings.HasPrefix(name, stack+"_") || strings.HasPrefix(name, stack+".")
			}
			return strings.HasPrefix(name, "skep") || slices.ContainsFunc(stacks, isOf)
		}), " ")
	})
}

// taskIDs returns those of the running tasks of a stack.
func (m mall) taskIDs(stack string) string {
	ids := strings.Fields(m.Do("m1", "stack ps -q -f desired-state=running "+stack))
	return strings.Join(slices.Sorted(slices.Values(ids)), " ")
}
