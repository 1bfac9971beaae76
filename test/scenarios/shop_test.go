package scenarios

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// release is a version of the stack shop: a database, a migration, a site that awaits it, and a worker that does not.
type release struct {
	version  int
	seconds  int    // that the migration takes
	hook     bool   // the migration is a hook of the site, and no job
	broken   bool   // the site crashes
	database string // the tag of its image
}

// migration writes its start and end to a journal, which is in no backup. Like Alembic, it refuses a newer schema.
const migration = `s=$$(cat /d/schema); echo begin $$V on $${s:-0} >>/j/journal; test $${s:-0} -le $$V || exit 9; ` +
	`sleep %d; echo $$V >/d/schema; echo end $$V >>/j/journal`

func (r release) String() string {
	script, site := fmt.Sprintf(migration, r.seconds), "sleep 1000d"
	if r.broken {
		site = "sh -c 'echo no such column; exit 3'"
	}
	text := fmt.Sprintf(`x-app: &app {image: "busybox:app%d", init: true, environment: {V: "%[1]d", LOG: "${LOG:-info}"}}
volumes: {data: {}, journal: {}}
services:
  db:
    image: busybox:%s
    init: true
    command: sh -c 'touch /d/PG_VERSION; sleep 1000d'
    volumes: ["data:/d"]
    deploy: {replicas: 1, labels: {skep.backup: "@yearly"}}
  worker: {<<: *app, command: sleep 1000d}
  web:
    <<: *app
    command: %s
`, r.version, cmp.Or(r.database, "1"), site)
	if r.hook {
		return text + fmt.Sprintf(`    volumes: ["data:/d", "journal:/j"]
    deploy: {labels: {skep.hook.pre-update: "sh -c '%s'", skep.hook.on-create: "true", skep.backup: "false"}}
`, script)
	}
	return text + fmt.Sprintf(`    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {<<: *app, command: [sh, -c, %q], volumes: ["data:/d", "journal:/j"], depends_on: [db], deploy: {labels: {skep.backup: "false"}}}
`, script)
}

// shop is a swarm whose tasks run on w1.
type shop struct {
	*fleet.Fleet
	t          *testing.T
	repository *machines.Repository
}

func inShop(t *testing.T, managers string, scenario func(shop)) {
	inSwarm(t, managers+" w1", func(t *testing.T, f *fleet.Fleet) {
		for _, name := range strings.Fields(managers) {
			f.Do("m1", "node update --availability pause "+name)
		}
		scenario(shop{f, t, machines.NewRepository(t)})
	})
}

func (s shop) addBackupTarget() {
	s.Do("m1", "backup target add --passphrase-file "+s.File("a passphrase of some length")+" local "+s.t.TempDir())
}

// deploy returns the command that deploys a release by hand.
func (s shop) deploy(r release) string { return "stack deploy -c " + s.File(r.String()) + " shop" }

// follow makes a release the first commit.
func (s shop) follow(r release) (commit string) {
	commit = s.repository.Push(r.String())
	s.Do("m1", "stack follow --pushers-are-admins shop "+s.repository.URL)
	return commit
}

// push adds a commit, and calls the webhook.
func (s shop) push(file string, tags ...string) (commit string) {
	commit = s.repository.Push(file, tags...)
	s.Eventually("the webhook", func() string { return errorText(s.Call("m1", "POST", "/skep/stacks/shop/poll", nil, nil)) })
	time.Sleep(1500 * time.Millisecond)
	return commit
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// await waits until the stack is in a state. reached gets the newest revision that is built and not held, and the
// newest one of a commit, which await also returns.
func (s shop) await(reached func(last, run *cluster.Revision) bool) (last, run *cluster.Revision) {
	s.t.Helper()
	for range 1000 {
		var h skepapi.History
		if s.Call("m1", "GET", "/skep/stacks/shop/revisions", nil, &h) == nil && !h.NoLeader {
			last = h.Revisions.Find(func(r *cluster.Revision) bool { return r.ConfigID != "" && r.Phase != cluster.Blocked })
			run = h.Revisions.Commits().Newest()
			if reached(last, run) {
				return last, run
			}
		}
		time.Sleep(2 * time.Second)
	}
	s.t.Fatalf("the stack stays at %+v with the commit %+v", last, run)
	return last, run
}

// settle waits until nothing is being built or deployed.
func (s shop) settle() (last, run *cluster.Revision) {
	s.t.Helper()
	return s.await(func(last, run *cluster.Revision) bool { return !last.Phase.UnderWay() && !run.Phase.Unbuilt() })
}

// read returns a file of a volume.
func (s shop) read(volume, file string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.Root, "w1", "volumes", "shop_"+volume, "_data", file))
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}

// migrations returns the versions that have migrated. None may have been cut short, or have met a newer schema.
func (s shop) migrations() (versions []int) {
	s.t.Helper()
	journal := s.read("journal", "journal")
	for pair := range slices.Chunk(strings.Split(journal, "\n"), 2) {
		var begun, schema, ended int
		if _, err := fmt.Sscanf(strings.Join(pair, " "), "begin %d on %d end %d", &begun, &schema, &ended); err != nil || ended != begun {
			s.t.Fatalf("the migration %d was cut short, or ran after a newer one:\n%s", begun, journal)
		}
		versions = append(versions, begun)
	}
	return versions
}

// runs checks that the stack comes to serve a version, after these migrations.
func (s shop) runs(version int, migrations ...int) {
	s.t.Helper()
	if st, _ := s.settle(); !st.Phase.Serves() {
		s.t.Fatalf("the deploy is %+v", st)
	}
	for _, name := range []string{"web", "worker"} {
		s.Says(fmt.Sprintf("V=%d]", version), "m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_"+name)
	}
	if got := s.migrations(); !slices.Equal(got, migrations) {
		s.t.Fatalf("the migrations were %v, want %v", got, migrations)
	}
}
