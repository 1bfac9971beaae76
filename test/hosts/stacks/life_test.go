//go:build root

package stacks

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// life is a project on its way through the events that may lose what it has written.
type life struct {
	comparison
	laptop   string
	services []string
	// write adds a record, and check verifies all records so far.
	write, check func(life)
}

// withCompose reports whether Compose runs the project too.
func (l life) withCompose() bool { return l.compose.f != nil }

func (l life) edit(script string) {
	if l.stack.do(script); l.withCompose() {
		l.compose.do(script)
	}
}

func (l life) up() {
	if l.stack.do(deployProject); l.withCompose() {
		l.compose.do("docker compose up --detach")
	}
}

// play deploys the project and takes it through all steps. change and undo edit its files.
func (l life) play(change, undo string) {
	step := func(name string, do func(life)) {
		l.Step(name, func(f *fleet.Fleet) {
			l := l
			if l.Fleet, l.stack.f = f, f; l.withCompose() {
				l.compose.f = f
			}
			do(l)
			l.check(l)
			l.write(l)
			l.check(l)
		})
	}
	step("deploy", life.up)
	step("change", func(l life) {
		l.edit(change + "; echo VERSION=2 >.env")
		l.up()
	})
	step("crash", life.crash)
	step("reboot", life.reboot)
	step("rollback", func(l life) {
		l.edit(undo + "; echo VERSION=1 >.env")
		if l.stack.do("skep stack rollback --timeout 3m " + l.name); l.withCompose() {
			l.compose.do("docker compose up --detach")
		}
	})
	step("drain", func(l life) {
		for _, node := range projectNodes[1:] {
			l.Do("n1", "node update --availability drain --wait "+node)
			l.Do("n1", "node update --availability active "+node)
		}
	})
	step("restore", life.restore)
}

// replaced calls do, and waits until each service has another task that runs.
func (l life) replaced(do func([]fleet.Task)) {
	var tasks []fleet.Task
	for _, service := range l.services {
		tasks = append(tasks, l.Running("n1", l.name+"_"+service, 1)...)
	}
	do(tasks)
	for i, service := range l.services {
		l.Eventually("a new task of "+service, func() string {
			now := l.Tasks("n1", l.name+"_"+service, "desired-state=running")
			if len(now) != 1 || now[0].ID == tasks[i].ID || now[0].State != "Running" {
				return fmt.Sprint(now)
			}
			return ""
		})
	}
}

func (l life) crash() {
	l.replaced(func(tasks []fleet.Task) {
		for _, task := range tasks {
			l.Do(task.Node, "kill "+l.Container(task))
		}
	})
	if l.withCompose() {
		l.compose.do("docker compose kill; docker compose start")
	}
}

// reboot cuts the power of the hosts that have tasks.
func (l life) reboot() {
	hosts := slices.Clone(projectNodes[1:])
	if l.withCompose() {
		hosts = append(hosts, "docker")
	}
	l.replaced(func([]fleet.Task) {
		l.Skep("machine", append([]string{"kill"}, hosts...)...)
		l.Skep("machine", append([]string{"start"}, hosts...)...)
		hide(l.Fleet, l.laptop, projectNodes[1:]...)
	})
	if l.withCompose() {
		l.compose.do("docker compose start")
	}
}

// restore backs up, adds a file to each volume, and wants that gone after the restore.
func (l life) restore() {
	if r := l.Try("n1", "backup run"); r.Exit != 0 || strings.Contains(r.Out+r.Err, "not covered") {
		l.T.Fatalf("backup run: %+v", r)
	}
	for _, service := range strings.Fields(l.Do("n1", "service ls --filter label=skep.backup --format {{.Name}}")) {
		target := l.Do("n1", "service inspect --format", "{{range .Spec.TaskTemplate.ContainerSpec.Mounts}}{{.Target}} {{end}}", service)
		each := "for dir in " + target + "; do [ ! -d $dir ] || "
		l.Do("n1", "exec "+service+" sh -ec", each+"echo >$dir/later; done")
		l.Do("n1", "backup restore "+service)
		l.Do("n1", "exec "+service+" sh -ec", each+"test ! -e $dir/later; done")
	}
}

// newLife returns a project of testdata/compose and a swarm whose tasks run on its two workers.
func newLife(t *testing.T, name string, images ...string) life {
	f, laptop := cloud.NewFleet(t, projectNodes...), t.TempDir()
	hide(f, laptop, projectNodes...)
	f.Swarm(projectNodes[:1], projectNodes[1:])
	f.Do("n1", "node update --availability pause n1")
	backups.AddShare(f, "n1")
	for _, image := range images {
		f.Load(image, projectNodes[1:]...)
	}
	return life{comparison: newComparison(f, laptop, name), laptop: laptop}
}

// TestWritesAreKeptAsWithCompose wants the same files, owners and modes as under Compose after each step.
func TestWritesAreKeptAsWithCompose(t *testing.T) {
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		l := newLife(t, "life", "busybox")
		l.Skep("machine", "create", "--daemon", fleet.Built("docker-bookworm/dockerd"), "--daemon-arg=--dns=127.0.0.1", "docker")
		l.Load("busybox", "docker")
		l.services = []string{"web", "proxy", "app"}
		l.edit(`git init -q; chmod 755 start.sh; mkdir -m 777 uploads; chown 33:33 password public/old.html; chmod 600 password
			chown -R 1000:1000 code`)
		records := 0
		l.write = func(l life) {
			records++
			l.same("web", fmt.Sprintf(`cd /p; mkdir -p public/images; rm -f public/install.php; echo %d >>settings.json
				for dir in public/images uploads named; do echo x >$dir/%[1]d; chown 33:33 $dir/%[1]d; done`, records))
			l.same("app", fmt.Sprintf("echo %d >>/p/code/db", records))
		}
		l.check = func(l life) {
			for _, service := range l.services {
				l.same(service, `cd /p; find * | sort | while read -r f; do stat -c '%A %u:%g %n' $f; [ ! -f $f ] || cat $f; done`)
			}
		}
		l.play("echo version 2 | tee public/index.html public/new.html code/main.py; mv public/old.html ..",
			"echo version 1 | tee public/index.html code/main.py; rm public/new.html; mv ../old.html public")
	})
}

// TestProgramsLoseNothing takes real programs through the same steps.
func TestProgramsLoseNothing(t *testing.T) {
	fleet.OnlyInLongRun(t)
	testenv.NeedRoot(t)
	fleet.ParallelLong(t)
	programs := map[string]struct{ write, count string }{
		"rabbitmq": {"amqp-publish -p -r orders -b order; sleep 2", "rabbitmqctl -s list_queues messages"},
		"django":   {"wget -qO- 127.0.0.1:8000/?add=group$N", "wget -qO- 127.0.0.1:8000"},
		"redis":    {"redis-cli -h redis rpush orders $N", "redis-cli -h redis llen orders"},
		"postgres": {"psql -c \"create table t$N ()\"", "psql -Atc \"select count(*) from pg_tables where schemaname = 'public'\""},
		"php":      {"wget -qO- 127.0.0.1/?add=$N", "wget -qO- 127.0.0.1"},
		"dokuwiki": {
			"echo text >/tmp/page; php bin/dwpage.php commit -m note /tmp/page notes:$N",
			`php -r 'define("NOSESSION", 1); require "inc/init.php"; for ($n = 0; rawWiki("notes:" . ($n + 1)); $n++); echo $n;'`,
		},
	}
	names := slices.Sorted(maps.Keys(programs))
	images := []string{"rabbitmq", "django", "dokuwiki", "redis-8.0", "postgres", "php"}
	cloud.Run(t, func(t *testing.T) {
		l, records := newLife(t, "programs", images...), 0
		l.services, l.compose = names, project{}
		l.edit("git init -q; git add .; chown 33:33 php/uploads")
		l.write = func(l life) {
			records++
			for name, p := range programs {
				l.Do("n1", fmt.Sprintf("exec -e N=%d programs_%s sh -ec", records, name), p.write)
			}
		}
		l.check = func(l life) {
			for name, p := range programs {
				l.Running("n1", "programs_"+name, 1)
				l.OutputIs(fmt.Sprint(records), "n1", "exec programs_"+name+" sh -ec", p.count)
			}
		}
		const files = " django/urls.py local.php wiki/pages/start.txt redis/redis.conf php/index.php"
		l.play("sed -i 's/version 1/version 2/'"+files, "sed -i 's/version 2/version 1/'"+files)
	})
}
