package scenarios

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	besideCode     = "/app/db.sqlite3"
	outsideVolumes = "is only in the container"
	layerRisk      = "the SQLite database /app/db.sqlite3 is in no volume"
)

// notesApp is the project app, whose service web keeps rows in a SQLite database.
type notesApp struct{ project }

func notesFile(version int, rest string) string {
	return fmt.Sprintf(`x-app: &app
  image: busybox:v%d
  working_dir: /app
  command: [sh, -c, "mkdir /app; mkdir /data; until [ -e /tmp/crash ]; do sleep 1; done; exit 1"]
  environment: {MODE: "${MODE:-a}"}
services:
  web:
    <<: *app
    restart: always
    deploy: {update_config: {order: start-first}}
%s`, version, rest)
}

const notesWorker = "  worker: {<<: *app, restart: always}\n"

func inNotes(t *testing.T, nodes, rest string, scenario func(notesApp)) {
	inSwarm(t, nodes, func(_ *testing.T, f *fleet.Fleet) {
		n := notesApp{newProject(f)}
		f.Do("m1", n.version(1, rest))
		scenario(n)
	})
}

// version writes the files of a version, and returns the command that deploys them.
func (n notesApp) version(number int, rest string) string {
	n.write("compose.yaml=" + notesFile(number, rest))
	return n.deployLine()
}

// insertRow returns a script that commits a row to the WAL of a database, and creates that if necessary.
func insertRow(file, row string) string {
	return fmt.Sprintf(`[ -e %s ] || printf 'SQLite format 3\000\002\000%%1006s' x >%[1]s; echo %s >>%[1]s-wal`, file, row)
}

func (n notesApp) wantRows(task, file, want string) {
	n.T.Helper()
	if got := n.in(task, "[ -e "+file+" ] && echo $(cat "+file+"-wal); true"); strings.TrimSpace(got) != want {
		n.T.Fatalf("%s has the rows %q, want %q", task, got, want)
	}
}

func (n notesApp) containerOf(task string) string {
	service, _, _ := strings.Cut(task, ".")
	for _, x := range n.Tasks("m1", "app_"+service, "desired-state=running") {
		if strings.HasSuffix(x.Name, task) {
			return n.Container(x)[:12]
		}
	}

	n.T.Fatalf("no task %s runs", task)
	return ""
}

// wantContainer checks whether a node has a container, once the swarm has had time to delete it.
func (n notesApp) wantContainer(node, id string, want bool) {
	n.T.Helper()
	if time.Sleep(time.Minute); strings.Contains(n.Do(node, "ps -aq"), id) != want {
		n.T.Fatalf("the container %s exists: %t, want %t", id, !want, want)
	}
}

func (n notesApp) crash(task string) {
	n.in(task, "touch /tmp/crash")
	time.Sleep(time.Minute)
}

func TestADatabaseInAContainerStopsEveryRevisionUntilItIsKept(t *testing.T) {
	inNotes(t, "m1 w1", notesWorker, func(n notesApp) {
		n.Do("m1", n.version(2, notesWorker))
		time.Sleep(time.Hour) // searches are rare by now
		n.in("web.1", insertRow(besideCode, "1"))

		for _, line := range []string{n.version(3, notesWorker), "stack restart app", "stack rollback app", "stack set app MODE=b --apply"} {
			n.Refused(1, layerRisk, "m1", line)
		}
		n.Do("m1", "stack restart app worker")
		await.Warning(n.Fleet, "m1", true, outsideVolumes)
		contains(n.T, n.Try("m1", "status").Out, "Service app_web has a database outside of its volumes", "skep stack keep app web")

		n.Says("to the volume app_app-db-sqlite3", "m1", "stack keep --dry-run app")
		n.Refused(1, layerRisk, "m1", "stack restart app web")

		n.Says("to the volume app_app-db-sqlite3", "m1", "stack keep app")
		n.in("worker.1", insertRow(besideCode, "2"))
		n.wantRows("web.1", besideCode, "1 2")
		await.Warning(n.Fleet, "m1", false, outsideVolumes)
		contains(n.T, n.Do("m1", "service inspect app_web"), `"skep.backup": "0 3 * * *"`)
		n.Refused(1, "no container of the stack app has a database", "m1", "stack keep app")

		for _, line := range []string{n.deployLine(), "stack rollback app 1", "stack restart app", "stack rm app", n.deployLine()} {
			n.Do("m1", line)
		}
		n.wantRows("web.1", besideCode, "1 2")
		n.wantRows("worker.1", besideCode, "1 2")
	})
}

func TestUploadsAreKeptWithTheirDatabase(t *testing.T) {
	inNotes(t, "m1", "", func(n notesApp) {
		n.in("web.1", insertRow(besideCode, "1")+"; mkdir /app/uploads; echo photo >/app/uploads/1")
		n.Says("the folder /app/uploads moves", "m1", "stack keep app")
		n.OutputIs("photo", "m1", "exec app_web.1 cat /app/uploads/1")
	})
}

func TestKeepingLosesNoWriteThatWasAcknowledged(t *testing.T) {
	inNotes(t, "m1 w1", "", func(n notesApp) {
		rows := []string{"0"}
		n.in("web.1", insertRow(besideCode, "0"))

		var out bytes.Buffer
		wait := n.Start(n.T.Context(), []string{"DOCKER_HOST=unix://" + n.Socket("m1")}, []string{fleet.SkepBin(), "stack", "keep", "app"}, &out, &out)
		for i := 1; i < 100; i++ {
			if n.Try("m1", "exec app_web.1 sh -c", insertRow(besideCode, fmt.Sprint(i))).Exit == 0 {
				rows = append(rows, fmt.Sprint(i))
			}
			time.Sleep(time.Duration(i) * time.Millisecond)
		}

		if exit := wait(); exit != 0 || rows[len(rows)-1] != "99" {
			n.T.Fatalf("exit code %d, with the rows %v:\n%s", exit, rows, &out)
		}
		n.wantRows("web.1", besideCode, strings.Join(rows, " "))
	})
}

func TestFilesMayAddTheVolumeThatWasKept(t *testing.T) {
	const own = `    volumes: ["data:/data", "app-db-sqlite3:/var/lib/skep-data/app-db-sqlite3"]
volumes: {data: {}, app-db-sqlite3: {}}
`
	inNotes(t, "m1", "", func(n notesApp) {
		n.in("web.1", insertRow(besideCode, "1")+"; "+insertRow("/data/jobs.db", "2")+"; echo photo >/data/upload")
		const link = `deploy: {labels: {skep.backup: "@daily", skep.link: "/app/db.sqlite3=/var/lib/skep-data/app-db-sqlite3/db.sqlite3"}, `
		n.write("compose.yaml=" + strings.Replace(notesFile(2, own), "deploy: {", link, 1))
		n.Refused(1, layerRisk, "m1", n.deployLine())

		n.Do("m1", "stack keep app web")
		n.Do("m1", n.deployLine()+" --strict")
		n.wantRows("web.1", besideCode, "1")
		n.wantRows("web.1", "/data/jobs.db", "2")
		n.OutputIs("photo", "m1", "exec app_web.1 cat /data/upload")
		n.OutputIs("2", "m1", "service inspect app_web --format", "{{len .Spec.TaskTemplate.ContainerSpec.Mounts}}")
	})
}

func TestAContainerWithADatabaseOutlastsItsTask(t *testing.T) {
	inNotes(t, "m1", "", func(n notesApp) {
		n.Do("m1", "swarm update --task-history-limit 0")
		time.Sleep(time.Hour)
		first := n.containerOf("web.1")
		n.in("web.1", insertRow(besideCode, "1"))
		n.crash("web.1")

		// Of the many that crash after it, only those stay that have run longest.
		for range 6 {
			n.in("web.1", insertRow(besideCode, "lost"))
			n.crash("web.1")
		}
		n.Simulation().RestartDaemon("m1")
		n.Running("m1", "app_web", 1)
		n.wantContainer("m1", first, true)
		contains(n.T, n.Try("m1", "status").Out, first+" on node m1, which has ended")

		r := n.Try("m1", "stack keep app")
		if listed := regexp.MustCompile(`app_web on m1, started .*, last written`).FindAllString(r.Err, -1); r.Exit != 1 || len(listed) != 3 {
			n.T.Fatalf("want three containers to choose from: %+v", r)
		}

		n.Refused(1, "The volume gets that of another container", "m1", "stack keep app --from "+first)
		n.Do("m1", "stack keep app --yes --from "+first)
		n.wantRows("web.1", besideCode, "1")
		n.wantContainer("m1", first, false)
		await.Warning(n.Fleet, "m1", false, outsideVolumes)
	})
}

func TestADatabaseIsKeptFromADrainedNode(t *testing.T) {
	inNotes(t, "m1 w1", "", func(n notesApp) {
		n.in("web.1", insertRow(besideCode, "1"))
		for node := range n.nodes("web", 1) {
			n.Do("m1", "node update --availability drain "+node)
			time.Sleep(time.Minute)
			n.Do("m1", "node update --availability active "+node)
		}

		n.wantRows("web.1", besideCode, "")
		n.Do("m1", "stack keep app")
		n.wantRows("web.1", besideCode, "1")
	})
}

func TestAHeldContainerGoesWhenItsDataIsGivenUp(t *testing.T) {
	for name, giveUp := range map[string]func(notesApp){
		"accepted":   func(n notesApp) { n.Do("m1", n.version(2, "")+" --yes") },
		"purged":     func(n notesApp) { n.Do("m1", "stack rm --purge --yes --no-backup app") },
		"volumes":    func(n notesApp) { n.Do("m1", "stack rm --volumes --yes app") },
		"disposable": func(n notesApp) { n.Do("m1", "service update --label-add skep.keep-data=false app_web") },
	} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, "m1", "", func(n notesApp) {
				held := n.containerOf("web.1")
				n.in("web.1", insertRow(besideCode, "1"))
				contains(t, n.Try("m1", "stack rm app").Err, "Its container "+held+" stays for 30 days")
				n.wantContainer("m1", held, true)
				contains(t, n.Try("m1", n.deployLine()).Err, "skep stack keep --from "+held+" app")
				n.wantContainer("m1", held, true)

				giveUp(n)
				n.wantContainer("m1", held, false)
				await.Warning(n.Fleet, "m1", false, outsideVolumes)
			})
		})
	}
}

func TestReplicasWithADatabaseEachAreNotMerged(t *testing.T) {
	inNotes(t, "m1 w1", "", func(n notesApp) {
		n.Do("m1", "service scale app_web=2")
		second := n.containerOf("web.2")
		n.in("web.1", insertRow(besideCode, "1"))
		n.in("web.2", insertRow(besideCode, "2"))

		n.Refused(1, "skep service scale app_web=1", "m1", "stack keep app --yes")
		n.OutputIs("", "m1", "volume ls -q")

		n.Do("m1", "service scale app_web=1")
		n.Do("m1", "stack keep app --yes --from "+second)
		n.wantRows("web", besideCode, "2")
	})
}

func TestServersWithOneImageGetAVolumeEach(t *testing.T) {
	inNotes(t, "m1", notesWorker, func(n notesApp) {
		n.in("web.1", "echo 16 >/data/PG_VERSION")
		n.in("worker.1", "echo 17 >/data/PG_VERSION")

		n.Do("m1", "stack keep app")
		n.Do("m1", n.version(2, notesWorker))
		n.OutputIs("16", "m1", "exec app_web.1 cat /data/PG_VERSION")
		n.OutputIs("17", "m1", "exec app_worker.1 cat /data/PG_VERSION")
	})
}

func TestAJobThatMigratesItsOwnLayerIsAProblem(t *testing.T) {
	job := func(name, image string) string {
		return fmt.Sprintf("  %s:\n    <<: *app\n    image: %s\n    deploy: {mode: replicated-job}\n    command: [sh, -c, %q]\n",
			name, image, "mkdir /app; "+insertRow(besideCode, name))
	}
	rest := func(version int) string {
		return "    depends_on: {release: {condition: service_completed_successfully}}\n" +
			job("release", fmt.Sprint("busybox:v", version)) + job("report", "busybox:other")
	}

	inNotes(t, "m1", rest(1), func(n notesApp) {
		await.Warning(n.Fleet, "m1", true, "service app_release: it has written the SQLite database")
		await.Warning(n.Fleet, "m1", false, "app_report")
		n.Do("m1", n.version(2, rest(2))) // nothing is lost with it

		n.Do("m1", "stack keep app release")
		n.wantRows("web.1", besideCode, "release")
		await.Warning(n.Fleet, "m1", false, "SQLite")

		n.Do("m1", n.version(3, rest(3)))
		n.wantRows("web.1", besideCode, "release release")
	})
}

func TestACommitIsHeldForADatabaseAndTheDashboardKeepsIt(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		n, repository := notesApp{newProject(f)}, machines.NewRepository(t)
		repository.Push(notesFile(1, ""))
		f.Do("m1", "stack follow --pushers-are-admins app "+repository.URL)
		n.in("web.1", insertRow(besideCode, "1"))

		repository.Push(notesFile(2, ""))
		f.Refused(2, layerRisk, "m1", "stack redeploy app")

		b := browser.Dashboard(f, "m1", "root", "--role admin")
		b.Open("/ui/stacks/app")
		b.Sees("has a database outside of its volumes")
		b.Follow("Keep the data")
		b.Change(preview, "skep stack keep app app_web", "Keep the data")
		time.Sleep(time.Minute)

		f.Says("Stack app serves", "m1", "stack accept app")
		contains(t, f.Do("m1", "service ls"), "busybox:v2")
		n.wantRows("web.1", besideCode, "1")
	})
}

func TestASealedStacksClientKeepsItsOwnDatabaseOnly(t *testing.T) {
	inNotes(t, "m1", "", func(n notesApp) {
		n.Do("m1", "stack seal app")
		n.Running("m1", "app_web", 1)
		time.Sleep(time.Minute)
		n.in("web.1", insertRow(besideCode, "1"))

		reader := tenant.Of(n.Fleet, "m1", "reader")
		n.Do("m1", "access socket --role read --stack app "+reader.Socket)
		for _, other := range []tenant.Client{reader, operator(n.Fleet, "other")} {
			if r := other.Try("stack keep app"); r.Exit == 0 || strings.Contains(r.Out+r.Err, besideCode) {
				n.T.Fatalf("the client at %s: %+v", other.Socket, r)
			}
		}

		operator(n.Fleet, "app").Do("stack keep app")
		n.wantRows("web.1", besideCode, "1")
	})
}

func TestAPlainServiceWithADatabaseOnlyGetsTheProblem(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		n := notesApp{newProject(f)}
		f.Do("m1", "service create --name app_web --label com.docker.stack.namespace=app busybox sleep 1000d")
		id := n.containerOf("web.1")
		n.in("web.1", insertRow("/db", "1"))

		await.Warning(f, "m1", true, outsideVolumes)
		contains(t, f.Try("m1", "status").Out, "mount a volume there")

		contains(t, f.Try("m1", "service update -d --label-add a=b app_web").Err, "a new task starts without it")

		f.Do("m1", "service rm app_web")
		n.wantContainer("m1", id, false)
	})
}

func TestALinkMustLeadIntoAVolume(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const create = "service create --name web --mount src=data,dst=/data --mount type=tmpfs,dst=/data/t --label skep.link="
		for links, refusal := range map[string]string{
			"/db=/other/db": "must lie in a volume", "/db=/data": "must lie in a volume", "/db=/data/t/db": "must lie in a volume",
			"/db=/data/../etc/db": "is not valid", "db=/data/db": "is not valid",
			"/data/a=/data/b": "needs no link", "/db=/data/a,/db=/data/b": "twice",
		} {
			f.Refused(1, refusal, "m1", create+links+" busybox sleep 1d")
		}

		f.Do("m1", create+"/db=/data/a busybox sleep 1d")
		f.Do("m1", "service update --label-add skep.link=/db=/data/b web --pre-update", "sh -c 'echo migrated >/db'")
		f.OutputIs("migrated", "m1", "exec web.1 cat /db")
	})
}
