package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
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
    command: [date]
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
	t.Parallel()
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	file := filepath.Join(t.TempDir(), "app.yml")
	if err := os.WriteFile(file, []byte(migrating), 0o644); err != nil {
		t.Fatal(err)
	}
	says := func(out string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(out, part) {
				t.Errorf("want %q in:\n%s", part, out)
			}
		}
	}
	data := func(command string) string { return f.do("m1", "run --rm -v shop_data:/data busybox sh -c", command) }
	versions := func() string {
		return f.do("m1", "exec shop_app.1 sh -c", "echo $VERSION") + f.do("m1", "exec shop_app.2 sh -c", "echo $VERSION")
	}
	deploy := "stack deploy --detach=false --resolve-image never -c " + file + " shop"

	f.env = []string{"TOKEN=first line", "VERSION=1"}
	f.do("m1", deploy)
	f.env = []string{"TOKEN=first line", "VERSION=2"}
	failed := f.try("m1", deploy)
	if failed.exit != 2 {
		t.Errorf("exit code %d after a failed command, want 2", failed.exit)
	}
	says(failed.err, "the pre-update command has failed: task: non-zero exit (1)", "| first line")
	says(f.do("m1", "service logs shop_app-pre-update"), "first line")
	says(versions(), "11")

	data("touch /data/ok")
	f.do("m1", deploy)
	says(data("cat /data/log"), "pre 2\npre 2\npost 2")
	says(versions(), "22")
	if got := f.do("m1", "service ls --format {{.Name}}"); got != "shop_app\nshop_date" {
		t.Errorf("services after the update:\n%s", got)
	}

	f.do("m1", "service update -d --label-rm skep.hook.post-update shop_app")
	says(f.try("m1", "stack diff --resolve-image never -c "+file+" shop").out, "skep.hook.post-update")
	f.refused(1, "the post-update command has failed", "m1", "service update --no-resolve-image --env-add VERSION=3 shop_app --post-update", "sh -c 'sleep 7; false'")
	f.refused(1, "it has not ended within 1s", "m1", "service update --no-resolve-image --env-add VERSION=4 --hook-timeout 1s --publish-add 8080:80 shop_app --pre-update", "sleep 60")
	f.refused(1, "port '8080' is already in use by service 'shop_app'", "m1", "service create -d -p 8080:80 skep/whoami")
	says(f.do("m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_app"), "VERSION=4")
	f.do("m1", "service rollback -d shop_app")
	says(f.do("m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} shop_app"), "VERSION=3")
	f.refused(1, "cannot have a command", "m1", "service create -d --no-resolve-image --mode replicated-job --pre-update true busybox")

	says(f.do("m1", "job history shop_date"), "complete")
	f.refused(1, "non-zero exit", "m1", "service update --no-resolve-image --env-add VERSION=5 --hook-timeout 1m --pre-update false shop_app")
	f.do("m1", "stack rm shop") // with the job that has failed
	if got := f.do("m1", "service ls -q") + f.do("m1", "secret ls -q"); got != "" {
		t.Errorf("left after stack rm: %s", got)
	}
}
