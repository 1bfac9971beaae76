//go:build root

package stacks

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const shop = `
services:
  cache:
    image: redis:${REDIS:-7.0}
    healthcheck: {test: redis-cli ping}
    deploy: {update_config: {monitor: 100ms}}
  web:
    image: nginx
    command: [nginx, -c, /etc/page.conf]
    ports: [{target: 80, published: "8081"}]
    depends_on: {cache: {condition: service_healthy}}
    configs: [{source: page, target: /etc/page.conf}]
    secrets: [token]
    stop_signal: SIGTERM
    deploy: {replicas: 2, update_config: {monitor: 100ms}}
configs:
  page:
    content: |
      daemon off;
      events {}
      http { server { listen 80; location / { return 200 "$PAGE"; } } }
secrets: {token: {environment: TOKEN}}
`

// TestStack deploys, updates, rolls back and removes a stack from a Compose file in the current format.
func TestStack(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	for _, image := range []string{"nginx", "redis-7.0", "redis-8.0", "busybox"} {
		f.Load(image, "m1", "w1")
	}
	dir := t.TempDir()
	file := func(name, text string) string {
		at := filepath.Join(dir, name)
		if err := os.WriteFile(at, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return at
	}
	f.Env = []string{"TOKEN=a", "PAGE=first"}
	app := file("app.yml", shop)
	says := func(out, has string) {
		t.Helper()
		if !strings.Contains(out, has) {
			t.Errorf("want %q in:\n%s", has, out)
		}
	}
	page := func(want string) {
		t.Helper()
		for _, m := range []string{"m1", "w1"} {
			f.Eventually("the page on "+m, func() string {
				if got := f.Exec(nil, "curl", "-s", "--max-time", "2", "http://"+f.IP(m)+":8081/").Out; got != want {
					return fmt.Sprintf("%q, want %q", got, want)
				}
				return ""
			})
		}
	}
	ids := func() string { return f.Do("m1", "stack ps -q --no-trunc shop") }

	says(f.Do("m1", "stack deploy --dry-run -c "+app+" shop"), "Stack shop: 5 to create.")
	says(f.Do("m1", "stack deploy -c "+app+" shop"), "Stack shop serves: 2 services, 3 tasks")
	page("first")
	inspectsTasks(f, "shop_default", "shop_web")

	was := ids()
	says(f.Do("m1", "stack deploy -c "+app+" shop"), "; nothing had to change")
	if now := ids(); now != was {
		t.Errorf("the same file again touched tasks:\n%s\nwas\n%s", now, was)
	}

	f.Env = append(f.Env, "PAGE=second", "REDIS=8.0")
	says(f.Do("m1", "stack diff -c "+app+" shop"), " → redis:8.0@sha256:")
	says(f.Do("m1", "stack deploy -c "+app+" shop"), "Stack shop serves")
	page("second")
	says(f.Do("m1", "stack history shop"), "cache: image; web: configs./etc/page.conf")
	says(f.Do("m1", "stack rollback shop"), "Stack shop serves")
	page("first")
	says(f.Do("m1", "stack logs -n 5 shop cache"), "Ready to accept connections")
	if got := f.Do("m1", "stack logs --grep Ready.to shop cache"); strings.Count(got, "|") != strings.Count(got, "Ready to") || got == "" {
		t.Errorf("stack logs --grep has printed:\n%s", got)
	}

	takesOverFromDocker(f, file("taken.yml", `
services:
  own: {image: skep/whoami, ports: ["8082:80"]}
  host: {image: "busybox:1", command: sleep 1000, init: true, networks: [outside], volumes: ["data:/data/"], restart: on-failure}
networks: {outside: {external: true, name: host}}
volumes: {data: }
`))
	f.Refused(1, "port '8081' is already in use by service 'shop_web'", "m1", "stack deploy --dry-run -c "+
		file("port.yml", `services: {a: {image: "busybox:1", ports: ["8081:80"]}}`)+" port")

	// A stack that fails reports why. A stack that is refused leaves nothing behind.
	f.Refused(2, " times: task: non-zero exit (3)\n  | no such table", "m1", "stack deploy -c "+
		file("bad.yml", `services: {db: {image: "busybox:1", command: 'sh -c "echo no such table; exit 3"', deploy: {restart_policy: {delay: 100ms}}}}`)+" bad")
	f.Refused(1, "constraint expected one operator", "m1", "stack deploy -c "+
		file("refused.yml", `services: {a: {image: "busybox:1"}, b: {image: "busybox:1", deploy: {placement: {constraints: [foo]}}}}`)+" refused")
	if left := f.Do("m1", "stack ls --format {{.Name}}") + f.Do("m1", "network ls -q -f name=refused"); left != "bad\nshop" {
		t.Errorf("left of stacks that were refused: %s", left)
	}

	for range 10 {
		f.Do("m1", "stack rm shop bad")
		f.Do("m1", "stack deploy -d -c "+file("b.yml", `services: {a: {image: "busybox:1", command: sleep 1000, init: true, secrets: [k]}}`+"\nsecrets: {k: {environment: TOKEN}}")+" shop")
	}
	f.Do("m1", "stack rm --detach=false shop")
	if left := f.Do("m1", "config ls -q") + f.Do("m1", "secret ls -q") + f.Do("m1", "service ls -q") + f.Do("m1", "network ls -q -f name=shop"); left != "" {
		t.Errorf("left in the swarm: %s", left)
	}
}

// takesOverFromDocker deploys a stack as docker does. skep's stack diff must find no difference
// from the files, before and after its own deploy.
func takesOverFromDocker(f *fleet.Fleet, files string) {
	f.T.Helper()
	docker := filepath.Join(f.T.TempDir(), "docker")
	if err := os.Symlink(fleet.SkepBin(), docker); err != nil {
		f.T.Fatal(err)
	}
	if r := f.Exec([]string{"DOCKER_HOST=unix://" + f.Socket("m1")}, docker, "stack", "deploy", "-d", "-c", files, "taken"); r.Exit != 0 {
		f.T.Fatalf("docker stack deploy: exit %d\n%s%s", r.Exit, r.Out, r.Err)
	}
	f.Do("m1", "stack diff --exit-code -c "+files+" taken")
	if out := f.Do("m1", "stack deploy -c "+files+" taken"); !strings.Contains(out, "; nothing had to change") {
		f.T.Errorf("a stack of docker's is changed: %s", out)
	}
	f.Do("m1", "stack diff --exit-code -c "+files+" taken")
	f.Do("m1", "stack rm taken")
}

// inspectsTasks checks that network inspect --verbose lists a service's tasks with the addresses of
// their hosts.
func inspectsTasks(f *fleet.Fleet, name, service string) {
	f.T.Helper()
	var n []network.Inspect
	if err := json.Unmarshal([]byte(f.Do("m1", "network inspect --verbose "+name)), &n); err != nil {
		f.T.Fatal(err)
	}
	var nodes []string
	for _, task := range n[0].Services[service].Tasks {
		if !strings.HasPrefix(task.Name, service+".") || !task.EndpointIP.IsValid() {
			f.T.Errorf("a task of %s: %+v", service, task)
		}
		nodes = append(nodes, task.Info["Host IP"])
	}
	slices.Sort(nodes)
	want := []string{f.IP("m1"), f.IP("w1")}
	slices.Sort(want)
	if !slices.Equal(nodes, want) {
		f.T.Errorf("the tasks of %s are on %v, want %v", service, nodes, want)
	}
}
