//go:build root

package stacks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestProjectsRunAsWithCompose runs the projects of testdata/compose with Compose on Docker, and as stacks on three
// nodes that cannot see their folders. The same commands must print the same in the containers of both.
func TestProjectsRunAsWithCompose(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		f := cloud.NewFleet(t, projectNodes...)
		f.Skep("machine", "create", "--daemon", fleet.Built("docker-bookworm/dockerd"), "--daemon-arg=--dns=127.0.0.1", "docker")
		all := append([]string{"docker"}, projectNodes...)
		laptop, hostFolder := t.TempDir(), t.TempDir()
		hide(f, laptop, projectNodes...)
		hide(f, hostFolder, all...)
		f.Env = []string{"HOST_FOLDER=" + hostFolder, "APP_SHELL=from the shell"}
		f.Swarm(projectNodes, nil)
		f.Do("n1", "swarm update --keep-data")
		f.Load("busybox", all...)

		var wg sync.WaitGroup // the projects mostly wait, so they share one slot
		for name, compare := range map[string]func(comparison){
			"files": compareFiles, "data": compareData, "names": compareNames,
			"order": compareOrder, "settings": compareSettings, "choices": compareChoices,
		} {
			wg.Go(func() { t.Run(name, func(t *testing.T) { compare(newComparison(f.In(t), laptop, name)) }) })
		}
		wg.Wait()
	})
}

func compareFiles(c comparison) {
	const list = `find /project | sort | while read -r f; do stat -c '%A %N' "$f"; [ ! -f "$f" ] || cat "$f"; done`
	c.edit(`chmod 755 scripts/start.sh; chmod 640 web.conf; cd site; chmod 700 private; chmod 400 private/key
		mkdir -m 1777 empty; ln -s pages latest; ln -s ../.hidden pages/up; ln -s /etc/group absolute; ln -s nowhere broken`)
	c.up()
	first := c.same("web", list)
	c.same("site", list)
	c.same("site", "! touch /project/new")
	c.same("scripts", list)
	c.same("scripts", "chown -R 33 /project; touch /project/new; stat -c '%u %n' /project/*")

	web, others := taskIDs(c.Fleet, "files_web"), taskIDs(c.Fleet, "files_site files_scripts")
	out := c.stack.do("touch web.conf site/.hidden; " + deployProject)
	if strings.Contains(out, "Uploading") || taskIDs(c.Fleet, "files_web") != web {
		c.T.Errorf("an unchanged deploy uploaded files or replaced a task:\n%s", out)
	}
	c.edit("echo version 2 >web.conf")
	if out := c.up(); strings.Count(out, "Uploading") != 1 || !strings.Contains(out, "Uploading ./web.conf") {
		c.T.Errorf("want an upload of web.conf alone:\n%s", out)
	}
	c.same("web", list)
	c.stack.do("skep stack rollback files")
	c.OutputIs(first, "n1", "exec files_web sh -c", list)
	if taskIDs(c.Fleet, "files_site files_scripts") != others {
		c.T.Error("services whose files did not change have new tasks")
	}
}

func compareData(c comparison) {
	c.edit("git init -q; mkdir empty")
	c.up()
	c.OutputIs("", "n1", "exec data_db ls -A /kept/ignored")
	c.compose.do("rm ignored/PG_VERSION")
	for _, service := range []string{"db", "web", "writer"} {
		c.same(service, "for dir in /kept/*; do echo $dir >>$dir/row; done")
	}
	c.same("backup", "! touch /kept/shared/new")
	c.edit("echo VERSION=3 >.env") // replaces all containers, and gives web three
	c.up()
	for _, service := range []string{"db", "web", "backup", "sidecar", "reader"} {
		c.same(service, "echo $VERSION; grep -r . /kept | sort | grep row")
	}
	c.Says("data_files-uploads", "n1", "volume ls --nodes")
}

func compareNames(c comparison) {
	c.up()
	for _, name := range []string{"db", "primary", "the-database", "store", "database", "web.test"} {
		c.same("client", "wget -qO- "+name)
	}
	c.same("db", "hostname; ! timeout 1 wget -qO- web.test")
	c.same("offline", "ip -o -4 address | awk '{print $2, $4}'; ip route")
}

func compareOrder(c comparison) {
	c.up()
	c.same("app", "cat /log/order /log/seed")
	c.compose.do("docker compose stop worker")
	c.stack.do("skep stop order_worker.1")
	c.edit("echo VERSION=2 >.env")
	c.up()
	c.same("app", "cat /log/order")
	c.same("worker", "true")
	c.OutputIs("seed", "n1", "exec order_app cat /log/seed") // Compose runs it at each up

	const oneOff = ` sh -c 'echo $ROLE $(cat) $(head -1 /log/order); exit 7'`
	c.compose.expect(7, "app input db", "echo input | docker compose run --rm --no-deps -T app"+oneOff)
	c.stack.expect(7, "app input db", "echo input | skep service run -i --volumes order_app"+oneOff)
	c.compose.expect(0, "app 2", "docker compose cp .env app:/tmp/; docker compose logs app")
	c.stack.expect(0, "app 2", "skep cp .env order_app:/tmp/; skep logs order_app")
	c.same("app", "cat /tmp/.env")

	c.stack.do("skep stack restart order seed")
	c.Says("completed", "n1", "service inspect --format {{.UpdateStatus.State}} order_seed")
	other := projectNodes[(slices.Index(projectNodes, c.Running("n1", "order_db", 1)[0].Node)+1)%len(projectNodes)]
	c.Do("n1", "volume move order_log "+other) // must not wait for the tasks that have ended
	c.same("app", "head -1 /log/order")
}

func compareSettings(c comparison) {
	c.name = "named"
	c.up()
	services := c.compose.do("docker compose ps --format named_{{.Service}} | sort")
	c.OutputIs(services, "n1", "stack services --format {{.Name}} named")
	c.same("app", "env | grep ^APP_ | sort")
	c.same("app", "stat -f -c '%b blocks of %S' /dev/shm; stat -c %A /dev/shm")
	c.edit("echo 2 >built/version")
	c.up()
	c.same("built", "cat /version")
	if nodes := fleet.PerNode(c.Tasks("n1", services)); len(nodes) != 1 {
		c.T.Errorf("with one_node, tasks ran on %v", nodes)
	}
}

func compareChoices(c comparison) {
	c.stack.expect(1, "x-skep", deployProject)
	c.edit("cp external.yaml compose.override.yaml")
	c.compose.expect(1, "typo", "docker compose up --detach")
	c.stack.expect(1, "typo", deployProject+" --strict")
	c.edit("cp sidecar.yaml compose.override.yaml")
	c.stack.expect(0, "network_mode", deployProject+" --dry-run")
	c.stack.expect(1, "network_mode", deployProject+" --strict")
	for _, kind := range []string{"service", "network"} {
		c.OutputIs("", "n1", kind+" ls -q --filter name=choices_")
	}

	c.edit("cp seed.yaml compose.override.yaml")
	c.up()
	c.same("db", "echo written >>/kept/PG_VERSION")
	c.edit("echo VERSION=2 >.env")
	c.up()
	c.same("db", "echo $VERSION; cat /kept/PG_VERSION")
}

// comparison has two copies of a project, since Compose's containers write to theirs.
type comparison struct {
	*fleet.Fleet
	name           string // of the stack
	compose, stack project
}

// newComparison unpacks a project twice below the folder laptop.
func newComparison(f *fleet.Fleet, laptop, name string) comparison {
	archive, err := txtar.ParseFile("testdata/compose/" + name + ".txtar")
	if err != nil {
		f.T.Fatal(err)
	}
	unpack := func(machine string) project {
		dir := filepath.Join(laptop, name+"-"+machine, name)
		for _, file := range archive.Files {
			path := filepath.Join(dir, file.Name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, file.Data, 0o644)); err != nil {
				f.T.Fatal(err)
			}
		}
		return project{f, dir, machine}
	}
	c := comparison{f, name, unpack("docker"), unpack("n1")}
	c.compose.do("mkdir -p ~/.docker; ln -s " + fleet.Built("cli-plugins") + " ~/.docker")
	return c
}

// edit runs a script in both folders.
func (c comparison) edit(script string) {
	c.T.Helper()
	c.compose.do(script)
	c.stack.do(script)
}

// up starts or updates both copies, and returns the output of the deploy.
func (c comparison) up() string {
	c.T.Helper()
	c.compose.do("docker compose up --detach")
	return c.stack.do(deployProject)
}

// same runs a script in Compose's first container of a service, where it must succeed, and returns its output.
// The stack must have as many tasks as Compose has containers, and the script must print the same in each.
func (c comparison) same(service, script string) string {
	c.T.Helper()
	containers := strings.Fields(c.Do("docker", fmt.Sprintf(
		"ps -q -f label=com.docker.compose.project=%s -f label=com.docker.compose.service=%s", c.name, service)))
	if len(containers) == 0 {
		c.T.Fatalf("Compose does not run %s", service)
	}
	want := c.Do("docker", "exec "+containers[0]+" sh -ec", script)
	for _, task := range c.Running("n1", c.name+"_"+service, len(containers)) {
		r := c.Try(task.Node, "exec "+c.Container(task)+" sh -ec", script)
		if r.Exit != 0 || strings.TrimSpace(r.Out) != want {
			c.T.Errorf("%s on %s $ %s: exit %d\n%s%s\nwith Compose:\n%s", task.Name, task.Node, script, r.Exit, r.Out, r.Err, want)
		}
	}
	return want
}
