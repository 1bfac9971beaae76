package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
)

func TestAPromotionRunsTheTestedRevisionWithTheValuesOfItsTarget(t *testing.T) {
	inMall(t, "m1 w1", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{number: 2})
		tasks := m.taskIDs("staging")

		m.Says("migrate", "m1", "stack promote --dry-run staging live")
		m.serves("live", 1)

		contains(t, m.Do("m1", "stack promote staging live"), "Stack live gets revision 1 of staging", "Backed up before the migration", "http://live.test")
		m.serves("live", 2)
		m.has("live", "customer", 2)
		m.Says("promotion of staging 1", "m1", "stack history live")
		m.Says("promoted to live 2", "m1", "stack history staging")
		if m.taskIDs("staging") != tasks {
			t.Error("the promotion has changed the tasks of its source")
		}

		// The result is what a deploy of the files gives, and does not need its source.
		m.Says("nothing had to change", "m1", "stack promote staging live")
		m.Do("m1", strings.Replace(m.deploy("live", mallVersion{number: 2}), "deploy", "diff --exit-code", 1))
		m.Do("m1", "stack rm --purge --yes staging")
		m.Do("m1", "stack set live MODE=live --apply")
		m.Do("m1", "stack restart live")
		m.serves("live", 2)

		m.Do("m1", "stack rollback --data --yes live")
		m.serves("live", 1)
		m.has("live", "customer", 1)
	})
}

func TestAPromotionThatFailsInItsTargetIsUndone(t *testing.T) {
	picky := `  worker: {image: busybox, init: true, command: "sh -c 'test $$MODE = staging && sleep 1000d'", environment: {MODE: "${MODE}"}}`

	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{number: 2, more: picky})
		m.Refused(2, "rolled back to revision 1", "m1", "stack promote staging live")
		m.serves("live", 1)
	})
}

func TestAPromotionIsRefusedIfItWouldNotRunWhatWasTested(t *testing.T) {
	const sized = `  worker: {image: busybox, init: true, command: sleep 1000d, deploy: {replicas: "${WORKERS:-1}"}}`
	const keyed = `  worker: {image: busybox, init: true, command: sleep 1000d, environment: {KEY: "${KEY}"}}`

	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.Do("m1", "stack set staging WORKERS=2 KEY=sandbox")
		m.addStaging(mallVersion{number: 2, more: sized})
		m.Refused(1, "values in which live differs: WORKERS", "m1", "stack promote staging live")

		m.Do("m1", m.deploy("staging", mallVersion{number: 2, more: keyed}))
		m.Refused(1, "live lacks variables that the revision of staging needs: KEY", "m1", "stack promote staging live")
		m.Refused(1, "nothing found in stack: lvie", "m1", "stack promote staging lvie")
		m.Refused(1, "two different stacks", "m1", "stack promote live live")

		m.Do("m1", "stack copy staging trial")
		m.Refused(1, "isolated copy cannot be part of a promotion", "m1", "stack promote trial live")

		m.store("broken")
		m.Try("m1", m.deploy("broken", mallVersion{more: `  worker: {image: busybox, command: "false", restart: always}`}))
		m.Refused(1, "revision 1 of broken does not serve", "m1", "stack promote broken live")

		if h := m.history("live"); len(h) != 1 {
			t.Errorf("live has %d revisions", len(h))
		}
	})
}

func TestAClientOfTwoSealedStacksPromotes(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.Do("m1", "stack seal live --host-name live.test")
		m.Do("m1", "stack seal staging --host-name staging.test")
		m.store("staging")

		tester, both := operator(m.Fleet, "staging"), tenant.Of(m.Fleet, "m1", "both")
		m.Do("m1", "access socket --role operate --stack live --stack staging "+both.Socket)
		tester.Do(m.deploy("staging", mallVersion{number: 2}))

		tester.Denied("live is outside", "stack promote staging live")
		operator(m.Fleet, "live").Denied("staging is outside", "stack promote staging live")
		both.Do("stack promote staging live")
		m.serves("live", 2)
	})
}

func TestAPromotionGivesTheAuthorOfARevisionNoRightsOfTheAdmin(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.store("staging")
		author := tenant.Of(m.Fleet, "m1", "author")
		m.Do("m1", "access socket --role operate --stack staging --stack tools "+author.Socket)

		author.Do(m.deploy("staging", mallVersion{number: 2}))
		m.Do("m1", "stack promote staging live")
		m.serves("live", 2)

		// This would put a task of live into a network of the author.
		author.Do("network create -d overlay --label com.docker.stack.namespace=tools tools_net")
		spy := "  spy: {image: busybox, init: true, command: sleep 1000d, networks: [default, tools_net]}\nnetworks: {tools_net: {external: true}}"
		author.Do(m.deploy("staging", mallVersion{number: 3, more: spy}))

		m.Refused(1, "--own-rights", "m1", "stack promote staging live")
		m.serves("live", 2)
		m.Do("m1", "stack promote --own-rights staging live")
		m.serves("live", 3)
	})
}

func TestTheDashboardCopiesAndPromotes(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.addStaging(mallVersion{number: 2})
		b := browser.Dashboard(m.Fleet, "m1", "root", "--role admin")

		b.Open("/ui/stacks/staging/settings")
		b.Fill("Data of", "live")
		b.Change("Copy it", "staging_data gets the data of live_data", "Replace the data")
		m.Prints("m1", "exec staging_db.1 cat /d/rows", "customer")
		time.Sleep(5 * time.Minute) // until it serves

		b.Open("/ui/stacks/live/settings")
		b.Fill("Revision of", "staging")
		b.Change("Promote it", "skep stack promote staging live", "Promote")
		time.Sleep(5 * time.Minute)
		m.serves("live", 2)

		m.Do("m1", "backup run live_db")
		m.Do("m1", "backup check live")
		b.Open("/ui/stacks/live/backups")
		b.Sees("The backups were restored and started")
	})
}
