package scenarios

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAClosedCopyHasTheDataAndNoWayInOrOut(t *testing.T) {
	privileged := `  agent: {image: busybox, init: true, command: sleep 1000d, cap_add: [SYS_ADMIN]}
  admin: {image: busybox, init: true, command: sleep 1000d, ports: ["8080:80"]}`

	inMall(t, "m1 w1", mallVersion{more: privileged}, func(m mall) {
		tasks, stored := m.taskIDs("live"), m.Do("m1", "backup ls live")
		m.Do("m1", "exec live_db.1 sh -c", "echo 7 >/d/schema") // a migration would put 1 back

		r := m.Try("m1", "stack copy live trial")
		contains(t, r.Out+r.Err, "trial_data gets the data of live_data", "service agent is left out, since it needs", "services, isolated")
		m.has("trial", "customer", 7)
		m.OutputIs("token of live\nlive\npage1", "m1", "exec trial_web.1 sh -c", "cat /run/secrets/token; echo; echo $MODE; cat /site/page")

		m.OutputIs("true", "m1", "network inspect -f {{.Internal}} trial_default")
		m.OutputIs("[]", "m1", "service inspect -f {{.Endpoint.Ports}} trial_admin")
		m.Says("paused", "m1", "job ls")
		m.Refused(1, "isolated copy", "m1", "stack seal trial --host-name trial.test")
		m.Refused(1, "isolated copy", "m1", "stack unseal trial")
		m.Refused(1, "must be internal", "m1", "network create -d overlay --label com.docker.stack.namespace=trial trial_out")
		m.Refused(1, "runs no schedules or backups", "m1", "service update -d --backup @daily trial_db")

		m.write("trial", "changed")
		m.serves("live", 1)
		m.has("live", "customer", 7)
		if m.taskIDs("live") != tasks || strings.Count(m.Do("m1", "backup ls live"), "\n") != strings.Count(stored, "\n") {
			t.Error("the copy has changed the tasks or the backups of its source")
		}

		// A deploy rehearses a migration there, and leaves it closed.
		m.Do("m1", m.deploy("trial", mallVersion{number: 2}))
		m.has("trial", "changed", 2)
		m.serves("live", 1)

		time.Sleep(20 * time.Minute)
		if all := backups.Of(m.Fleet, "m1", "trial_db"); len(all) > 0 {
			t.Errorf("the copy has the backups %+v", all)
		}
		m.Do("m1", "stack rm --volumes --yes trial")
		m.hasOnly("live")
	})
}

func TestACopyIntoAStackKeepsItsCodeAndSetsItsDataAside(t *testing.T) {
	inMall(t, "m1 w1 w2", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{number: 2})

		r := m.Try("m1", "stack copy staging live")
		contains(t, r.Err, "the data of live, which serves live.test, will be replaced by that of staging",
			"no job removes personal data", "--accept data-replaced --accept data-not-cleaned")
		if r.Exit != 1 || len(m.history("live")) != 1 {
			t.Fatalf("the copy with swapped names: %+v", r)
		}
		m.has("live", "customer", 1)

		var out bytes.Buffer
		args := []string{fleet.SkepBin(), "stack", "copy", "--yes", "live", "staging"}
		exit := m.Start(m.t.Context(), []string{"DOCKER_HOST=unix://" + m.Socket("m1")}, args, &out, &out)()
		if before, _, _ := strings.Cut(out.String(), "Waiting"); exit != 0 || !strings.Contains(before, "no job removes") {
			t.Fatalf("exit code %d, want the warnings before the work:\n%s", exit, &out)
		}
		m.has("staging", "customer", 2)
		m.serves("staging", 2)
		m.has("live", "customer", 1)
		m.Says("staging_data"+cluster.AsideMark, "m1", "volume ls --nodes")
		m.Says("copy of live", "m1", "stack history staging")

		m.Do("m1", "stack diff --last-deploy --exit-code staging")
		m.Do("m1", "backup run staging_db")
	})
}

func TestACopyOfAnEarlierTimeComesFromTheBackups(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.Refused(1, "has no backup up to", "m1", "stack copy --time 24h live trial")
		m.Do("m1", "backup run live_db")
		then := time.Now().UTC().Format(time.RFC3339)

		time.Sleep(time.Minute)
		m.write("live", "later")
		m.Do("m1", m.deploy("live", mallVersion{number: 2}))

		m.Do("m1", "stack copy --time "+then+" live trial")
		m.has("trial", "customer", 1)
		m.OutputIs("v1", "m1", "exec trial_web.1 cat /version")
		m.has("live", "later", 2)
	})
}

func TestACopyLoadsADump(t *testing.T) {
	dumped := mallVersion{dbLabels: `, skep.backup.command: "cat /d/rows", skep.backup.load-command: "` + loadRows + `"`}

	inMall(t, "m1", dumped, func(m mall) {
		m.addStaging(dumped)
		m.Do("m1", "backup run live_db")
		m.write("live", "later")

		m.Do("m1", "stack copy --yes --time 0s live staging")
		m.has("staging", "customer", 1)
		m.hasOnly("live", "staging")

		m.Says("was restored and started", "m1", "backup check live")
		m.Do("m1", m.deploy("live", mallVersion{dbLabels: `, skep.backup.command: "cat /d/rows", skep.backup.load-command: "sh -c 'echo no role >&2; exit 3'"`}))
		m.Refused(1, "no role", "m1", "backup check live")
	})
}

func TestNothingReadsACopyBeforeItIsCleaned(t *testing.T) {
	inMall(t, "m1 w1", mallVersion{cleaning: hideCustomers}, func(m mall) {
		m.addStaging(mallVersion{cleaning: hideCustomers})
		tester := operator(m.Fleet, "staging")

		var out bytes.Buffer
		args := []string{fleet.SkepBin(), "stack", "copy", "--yes", "live", "staging"}
		wait := m.Start(m.t.Context(), []string{"DOCKER_HOST=unix://" + m.Socket("m1")}, args, &out, &out)

		m.Prints("m1", "service ls", "web-post-copy")
		m.has("staging", "tester", 1)
		if seen := tester.Do("service ls") + tester.Do("volume ls --nodes"); strings.Contains(seen, "-copy-") {
			t.Errorf("the client of staging sees the data that is not cleaned:\n%s", seen)
		}

		if wait() != 0 || strings.Contains(out.String(), "no job removes") {
			t.Fatal(out.String())
		}
		m.has("staging", "nobody", 1)
		m.has("live", "customer", 1)

		m.Says("cleaned copy of live", "m1", "stack copy live trial")
		m.has("trial", "nobody", 1)
		m.hasOnly("live", "staging", "trial")
	})
}

func TestACopyIsRefusedIfOnlyItsTargetHasTheCleaning(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{cleaning: hideCustomers})

		m.Refused(1, "only that of live counts", "m1", "stack copy --yes live staging")
		m.has("staging", "tester", 1)
	})
}

func TestACopyIsNotCleanedByHalfOfANewVersion(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		stuck := `  last: {image: busybox, init: true, command: sleep 1000d, healthcheck: {test: "false", start_period: 1h}}`
		m.Do("m1", m.deploy("live", mallVersion{number: 2, cleaning: hideCustomers, more: stuck})+" --detach")
		m.Prints("m1", "service inspect live_web", "post-copy")

		m.Refused(1, "is being deployed", "m1", "stack copy live trial")
	})
}

func TestACopyWhoseCleaningFailsIsNotUsed(t *testing.T) {
	failing := mallVersion{cleaning: "echo half >/d/rows; echo no such table; exit 4"}

	inMall(t, "m1", failing, func(m mall) {
		m.addStaging(failing)
		tasks := m.taskIDs("staging")

		r := m.Try("m1", "stack copy --yes live staging")
		contains(t, r.Err, "its cleaning has failed", "no such table", "nothing was changed")
		if r.Exit != 2 || m.taskIDs("staging") != tasks {
			t.Errorf("the copy: %+v", r)
		}
		m.has("staging", "tester", 1)
		m.has("live", "customer", 1)
		m.hasOnly("live", "staging")

		m.Refused(2, "its cleaning has failed", "m1", "stack copy live trial")
		if volumes := m.Do("m1", "volume ls --nodes"); strings.Contains(volumes, "trial_") {
			t.Errorf("the copy has volumes:\n%s", volumes)
		}

		m.Do("m1", m.deploy("live", mallVersion{cleaning: hideCustomers}))
		m.Do("m1", "stack copy live trial")
		m.has("trial", "nobody", 1)
	})
}

func TestACopyOutlastsItsLeaderAndCanBeCancelled(t *testing.T) {
	inMall(t, "m1", mallVersion{cleaning: hideCustomers}, func(m mall) {
		m.addStaging(mallVersion{})
		m.Refused(2, "does not serve in time", "m1", "stack copy --yes --timeout 5s live staging")
		m.Do("m1", "stack cancel staging")
		m.hasOnly("live", "staging")
		m.has("staging", "tester", 1)

		m.Refused(2, "does not serve in time", "m1", "stack copy --yes --timeout 5s live staging")
		m.Simulation().(*machines.Fleet).RestartDaemon("m1")
		m.Prints("m1", "stack history --format {{.Phase}}-{{.Revision}} staging", "served-3")
		m.has("staging", "nobody", 1)
		m.hasOnly("live", "staging")
	})
}

func TestACopyNeedsTheRightsForBothStacks(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{})
		operator(m.Fleet, "staging").Denied("live is outside", "stack copy --yes live staging")
		operator(m.Fleet, "live").Denied("staging is outside", "stack copy --yes live staging")

		reader := tenant.Of(m.Fleet, "m1", "reader")
		m.Do("m1", "access socket --role logs "+reader.Socket)
		reader.Denied("operate", "stack copy live trial")

		both := tenant.Of(m.Fleet, "m1", "both")
		m.Do("m1", "access socket --role operate --stack live --stack staging --stack trial "+both.Socket)
		both.Denied("only a client of the whole swarm", "stack copy live trial")
		m.has("staging", "tester", 1)

		both.Do("stack copy --yes live staging")
		m.has("staging", "customer", 1)
	})
}

func TestAPreviewRehearsesItsMigrationOnACleanedCopy(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const file = `volumes: {data: {}}
services:
  migrate:
    image: busybox
    entrypoint: sh -c 'echo migrated >>/d/rows'
    volumes: ["data:/d"]
    deploy: {labels: {skep.hook.post-copy: "sh -c 'echo nobody >/d/rows'"}}
  db:
    image: busybox
    init: true
    command: sleep 1000d
    volumes: ["data:/d"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  web: {image: skep/whoami, deploy: {labels: {skep.http.host: "${SKEP_HOST:-shop.test}", skep.http.port: "80", skep.http.tls: local}}}
`
		repository := machines.NewRepository(t)
		repository.Push(file)
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "access enable")
		f.Do("m1", "access create editor --role none --no-context -q")
		f.Do("m1", "stack seal shop --host-name shop.test")
		f.Do("m1", "stack follow shop "+repository.URL)
		f.Do("m1", "exec shop_db.1 sh -c", "echo customer >/d/rows")

		// The branch must not be able to choose how the data is cleaned.
		f.Do("m1", "stack pause shop")
		repository.Branches = []string{"feature"}
		repository.Push(strings.Replace(file, "echo nobody >/d/rows", "true", 1))
		f.Do("m1", "stack follow shop --previews feature --preview-domain pre.test --preview-login editor --preview-data")

		preview := cluster.PreviewName("shop", "feature")
		f.Running("m1", preview+"_db", 1)
		f.OutputIs("nobody\nmigrated", "m1", "exec "+preview+"_db.1 cat /d/rows")
		f.OutputIs("customer", "m1", "exec shop_db.1 cat /d/rows")
	})
}

// A file does not tell a server that is not restarted from a command that ends.
func TestServersThatMayEndAreCopiedWithTheirData(t *testing.T) {
	const file = `services:
  db: {image: busybox, init: true, restart: "no", command: sleep 1000d, volumes: ["data:/d"]}
  seed: {image: busybox, restart: "no", command: "sh -c 'echo seed >/s/rows'", volumes: ["seeds:/s"]}
  web: {image: busybox, init: true, restart: "no", command: sleep 1000d, depends_on: [db], deploy: {labels: {skep.hook.post-copy: "true"}}}
volumes: {data: {}, seeds: {}}
`
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		m := mall{Fleet: f, t: t}
		for _, stack := range []string{"live", "staging"} {
			m.Do("m1", "stack deploy -c "+f.File(file)+" "+stack)
			m.write(stack, stack)
		}

		m.Do("m1", "stack copy --yes live staging")
		m.Do("m1", "stack copy live trial")

		m.Says("live", "m1", "exec staging_db.1 cat /d/rows")
		m.Says("live", "m1", "exec trial_db.1 cat /d/rows")
		m.Says("1/1", "m1", "service ls --filter name=trial_web")
	})
}

func TestACopyDoesNotFillADisk(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{})
		m.Simulation().(*machines.Fleet).FillDisk("m1", 85)

		m.Refused(2, "does not fit", "m1", "stack copy --yes live staging")
		m.has("staging", "tester", 1)
		contains(t, m.Try("m1", "status").Out, "skep stack copy live staging")
	})
}
