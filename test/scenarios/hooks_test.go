package scenarios

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const migrating = `
services:
  app:
    image: busybox
    command: [sleep, "3600"]
    init: true
    environment: {VERSION: "${VERSION}"}
    volumes: [data:/data]
    secrets: [token]
    deploy:
      replicas: 2
      update_config: {parallelism: 0, monitor: 1s}
      labels:
        skep.hook.pre-update: sh -c 'cat /run/secrets/token; echo; echo pre $$VERSION >>/data/log; test -e /data/ok'
        skep.hook.post-update: sh -c 'sleep 3; echo post $$VERSION >>/data/log'
  date:
    image: busybox
    command: [echo, today]
    deploy:
      replicas: 0
      restart_policy: {condition: none}
      labels: [swarm.cronjob.enable=true, "swarm.cronjob.schedule=@every 10s", swarm.cronjob.skip-running=false]
volumes: {data: {}}
secrets: {token: {environment: TOKEN}}
`

// TestHooks updates a stack whose service has commands before and after updates. Its other service has the labels of
// swarm-cronjob, which does not run.
func TestHooks(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file := f.File(migrating)
		data := func(command string) string { return f.Do("m1", "run --rm -v shop_data:/data busybox sh -c", command) }
		versions := func() string {
			return f.Do("m1", "exec shop_app.1 sh -c", "echo $VERSION") + f.Do("m1", "exec shop_app.2 sh -c", "echo $VERSION")
		}
		deploy := "stack deploy --detach=false --resolve-image never -c " + file + " shop"

		f.Env = []string{"TOKEN=first line", "VERSION=1"}
		f.Refused(2, "the pre-update command has failed", "m1", deploy) // a new database is migrated too
		data("touch /data/ok")
		f.Do("m1", deploy)
		contains(t, data("cat /data/log; rm /data/ok; rm /data/log"), "pre 1\npre 1")

		f.Env = []string{"TOKEN=first line", "VERSION=2"}
		failed := f.Try("m1", deploy)
		if failed.Exit != 2 {
			t.Errorf("exit code %d after a failed command, want 2", failed.Exit)
		}
		contains(t, failed.Err, "the pre-update command has failed: task: non-zero exit (1)", "| first line")
		contains(t, failed.Err, "rolled back to revision 2")
		contains(t, versions(), "11")

		data("touch /data/ok")
		f.Do("m1", deploy)
		contains(t, data("cat /data/log"), "pre 2\npre 2\npost 2")
		contains(t, versions(), "22")
		if got := f.Do("m1", "service ls --format {{.Name}}"); got != "shop_app\nshop_date" {
			t.Errorf("services after the update:\n%s", got)
		}

		f.Do("m1", "service update -d --label-rm skep.hook.post-update shop_app")
		contains(t, f.Try("m1", "stack diff --resolve-image never -c "+file+" shop").Out, "skep.hook.post-update")
		f.Refused(1, "the post-update command has failed", "m1", "service update --no-resolve-image --env-add VERSION=3 shop_app --post-update", "sh -c 'sleep 7; false'")
		f.Refused(1, "it has not ended within 5s", "m1", "service update --no-resolve-image --env-add VERSION=4 --hook-timeout 5s --publish-add 8080:80 shop_app --pre-update", "sh -c 'echo halfway; sleep 60'")
		f.Eventually("the command is stopped", func() string {
			if out := f.Do("m1", "service ps shop_app-pre-update"); !strings.Contains(out, "Rejected") {
				return out
			}
			return ""
		})
		contains(t, f.Do("m1", "service logs shop_app-pre-update"), "halfway")
		f.Refused(1, "port '8080' is already in use by service 'shop_app'", "m1", "service create -d -p 8080:80 skep/whoami")
		contains(t, f.Do("m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_app"), "VERSION=4")
		f.Do("m1", "service rollback -d shop_app")
		contains(t, f.Do("m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_app"), "VERSION=3")
		f.Refused(1, "cannot have a command", "m1", "service create -d --no-resolve-image --mode replicated-job --pre-update true busybox")

		contains(t, f.Do("m1", "job history shop_date"), "complete")
		f.Refused(1, "non-zero exit", "m1", "service update --no-resolve-image --env-add VERSION=5 --hook-timeout 1m --pre-update false shop_app")
		f.Do("m1", "stack rm shop") // with the job that has failed
		if got := f.Do("m1", "service ls -q") + f.Do("m1", "secret ls -q"); got != "" {
			t.Errorf("left after stack rm: %s", got)
		}
	})
}
