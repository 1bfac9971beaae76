package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
)

func TestAFailedHookIsOneAlertWithItsOutput(t *testing.T) {
	for kind, byCommit := range map[string]bool{"deploy": false, "commit": true} {
		inShop(t, "m1", func(s shop) {
			s.addBackupTarget()
			in := inbox.Start(s.Fleet, "m1")
			s.Do("m1", "alert receiver add --no-test --logs all "+in.URL+"/all")

			failing := strings.Replace(release{version: 2, hook: true}.String(), "s=$$(cat", "echo no such table; exit 4; s=$$(cat", 1)
			if byCommit {
				s.follow(release{version: 1, hook: true})
				s.settle()
				s.push(failing)
			} else {
				s.Do("m1", s.deploy(release{version: 1, hook: true}))
				s.Try("m1", "stack deploy shop -c "+s.File(failing))
			}
			time.Sleep(10 * time.Minute)

			calls := in.Calls("all")
			if len(calls) != 1 || calls[0].String() != "firing "+kind+" shop" || strings.Join(calls[0].Log, "\n") != "shop_web: no such table" {
				t.Errorf("the messages are %v", calls)
			}
		})
	}
}

func TestTheHistoryHasNoAdvice(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1, hook: true}))
		time.Sleep(10 * time.Second)
		if out := s.Try("m1", s.deploy(release{version: 2, hook: true, broken: true})).Err; strings.Contains(out, "--run-jobs") {
			t.Errorf("the undo advises its hook:\n%s", out)
		}

		if out := s.Do("m1", "stack history shop"); strings.Contains(out, "'skep ") {
			t.Errorf("the history has advice:\n%s", out)
		}
		s.Says("2 hand", "m1", "stack history shop --format", "{{.Number}} {{.Cause}}")
	})
}

func TestTheFirstRevisionThatServesOffersNoRestore(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.Try("m1", s.deploy(release{version: 1, broken: true}))
		time.Sleep(10 * time.Second)

		if out := s.Do("m1", s.deploy(release{version: 2})); strings.Contains(out, "--data") {
			t.Error(out)
		}
	})
}

func TestAHookWaitsUntilItsDependencyIsHealthy(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", "stack deploy shop -c "+s.File(`
volumes: {data: {}}
services:
  db:
    image: busybox
    init: true
    command: sh -c 'sleep 20; touch /d/ready; sleep 1000d'
    healthcheck: {test: test -e /d/ready, interval: 2s, start_period: 1m}
    volumes: ["data:/d"]
  web:
    image: busybox
    init: true
    command: sleep 1000d
    depends_on: [db]
    volumes: ["data:/d"]
    deploy: {labels: {skep.hook.pre-update: test -e /d/ready, skep.hook.on-create: "true"}}
`))
	})
}

func TestARestoreStopsTheUnchangedClientsOfItsDatabase(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		const others = `  api: {image: busybox, init: true, command: sleep 1000d, environment: {URL: "postgres://db/shop"}}
  cache: {image: busybox, init: true, command: sleep 1000d}
`
		tasks := func(service string) string { return s.Do("m1", "service ps -q -f desired-state=running shop_"+service) }

		s.addBackupTarget()
		s.Do("m1", "stack deploy shop -c "+s.File(release{version: 1}.String()+others))
		time.Sleep(10 * time.Second)
		s.Do("m1", "stack deploy shop -c "+s.File(release{version: 2}.String()+others))
		api, cache := tasks("api"), tasks("cache")

		s.Do("m1", "stack rollback --data --yes shop")
		s.runs(1, 1, 2)
		if tasks("api") == api || tasks("cache") != cache {
			t.Errorf("the tasks were %s and %s, and are:\n%s", api, cache, s.Do("m1", "stack ps shop"))
		}
	})
}

func TestTheMessageAboveAStackTraceIsQuoted(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		file := s.File(`services: {web: {image: busybox,
  command: [sh, -c, "echo Cannot find module; for i in {1..40}; do echo '    at load (loader.js:1:2)'; done; exit 1"]}}`)
		contains(t, s.Try("m1", "stack deploy -c "+file+" shop").Err, "| Cannot find module", "at load")
	})
}
