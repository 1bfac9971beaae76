package scenarios

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// project is a folder with the Compose project app.
type project struct {
	*fleet.Fleet
	dir string
}

// newProject writes files, each as NAME=CONTENT.
func newProject(f *fleet.Fleet, files ...string) project {
	p := project{f, f.T.TempDir()}
	p.write(files...)
	return p
}

func (p project) write(files ...string) {
	for _, file := range files {
		name, content, _ := strings.Cut(file, "=")
		if err := os.MkdirAll(filepath.Dir(filepath.Join(p.dir, name)), 0o755); err != nil {
			p.T.Fatal(err)
		}
		fleet.WriteFile(p.T, filepath.Join(p.dir, name), content)
	}
}

func (p project) deployLine() string { return deployLocal + p.dir + "/compose.yaml app" }

// in runs a script in a task.
func (p project) in(task, script string) string {
	p.T.Helper()
	return p.Do("m1", "exec app_"+task+" sh -c", script)
}

func (p project) nodes(service string, replicas int) map[string]int {
	p.T.Helper()
	return fleet.PerNode(p.Running("m1", "app_"+service, replicas))
}

const site = `compose.yaml=services:
  web:
    image: busybox
    restart: always
    command: [sh, -c, "%s; sleep 1000d"]
    volumes: [./public:/www]
    deploy: {replicas: %d, update_config: {order: start-first}}
`

func TestReplicasSpreadUntilOneWritesToItsUpload(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		p := newProject(f, fmt.Sprintf(site, "true", 2), "public/page=1", "public/settings=default")
		f.Do("m1", p.deployLine())
		if time.Sleep(time.Minute); len(p.nodes("web", 2)) != 2 || strings.Contains(f.Do("m1", "volume ls --nodes"), "app_") {
			t.Fatal("the replicas are not spread, or the swarm knows an unwritten copy")
		}
		p.in("web.1", "echo photo >/www/upload; echo mine >/www/settings")
		time.Sleep(time.Minute)
		f.OutputIs("photo", "m1", "exec app_web.2 cat /www/upload")
		contains(t, f.Do("m1", "status"), "it has written /www/", "x-skep.paths", "Nothing is wrong")

		p.write("public/page=2", "public/settings=new")
		r := f.Try("m1", p.deployLine())
		contains(t, r.Err, "both this deploy and the application have changed /www/settings", "app_public.writes")
		f.Do("m1", "stack rollback app")
		if got := p.in("web.2", "echo $(cat /www/page) $(cat /www/settings) $(cat /www/upload)"); got != "1 default photo" || r.Exit != 0 {
			t.Errorf("after a rollback: %s; the deploy: %+v", got, r)
		}
		p.write(strings.Replace(fmt.Sprintf(site, "true", 2), "/www]", "/www:ro]", 1))
		f.Refused(1, "app_public.writes is no longer mounted", "m1", p.deployLine()+" --strict")
		p.write(fmt.Sprintf(site, "true", 2) + "x-skep: {paths: {./public: files}}")
		if f.Do("m1", p.deployLine()+" --strict"); len(p.nodes("web", 2)) != 2 || strings.Contains(f.Do("m1", "status"), "has written") {
			t.Error("with the choice files, the service is still tied to the node")
		}
	})
}

func TestCopiesThatAreWrittenOnTwoNodesBothStay(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		p := newProject(f, fmt.Sprintf(site, "echo start >>/www/log", 2), "public/page=1")
		f.Do("m1", p.deployLine())
		tasks := f.Do("m1", "service ps -q app_web")
		await.Warning(f, "m1", true, "were written on the nodes m1, w1")
		time.Sleep(time.Minute)
		f.OutputIs(tasks, "m1", "service ps -q app_web")
		p.write("public/page=2")
		f.Do("m1", p.deployLine())
		if got := p.in("web.1", "cat /www/log") + p.in("web.2", "cat /www/log"); strings.Count(got, "start") != 4 || len(p.nodes("web", 2)) != 2 {
			t.Errorf("each replica should have its own log, with two starts: %q", got)
		}
		f.Do("m1", "volume move --existing app_public.writes w1")
		await.Warning(f, "m1", false, "were written")
		f.Prints("m1", "volume ls -q", "app_public.writes.replaced-")
		if nodes := p.nodes("web", 2); nodes["w1"] != 2 {
			t.Errorf("after the choice, the replicas are on %v", nodes)
		}
	})
}

func TestAWriteSurvivesAPowerCutThatComesBeforeItIsNoticed(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		p := newProject(f, fmt.Sprintf(site, "true", 1), "public/page=1")
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", p.deployLine())
		f.Do("m1", "node update --availability active m1")
		p.in("web", "echo photo >/www/upload")
		f.Skep("machine", "kill", "w1")
		await.TaskOn(f, "m1", "app_web", "m1")
		f.Skep("machine", "start", "w1")
		time.Sleep(2 * time.Minute)
		f.OutputIs("photo", "m1", "exec app_web cat /www/upload")
	})
}

func TestAnUpdateFindsAWriteThatNoManagerKnowsOfYet(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		p := newProject(f, fmt.Sprintf(site, "true", 1), "public/page=1")
		f.Do("m1", p.deployLine())
		p.in("web", "echo photo >/www/upload")
		f.Do("m1", "service update -q --force app_web")
		f.OutputIs("photo", "m1", "exec app_web cat /www/upload")
	})
}

func TestWritesFollowARenamedFolderAndService(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file := fmt.Sprintf(site, "true", 1)
		p := newProject(f, file, "public/page=1", "www/page=1")
		f.Do("m1", p.deployLine())
		p.in("web", "echo photo >/www/upload")
		time.Sleep(10 * time.Second)
		p.write(strings.Replace(file, "/www]", "/www, ./new:/www/new]", 1))
		f.Refused(1, "hides what it has written there", "m1", p.deployLine()+" --strict")
		p.write(strings.Replace(file, "./public:/www", "./www:/other", 1))
		f.Refused(1, "no longer mounted", "m1", p.deployLine())
		f.Do("m1", p.deployLine()+" --yes")
		f.Do("m1", "stack rollback app")

		p.write(strings.Replace(file, "./public", "./www", 1))
		f.Do("m1", p.deployLine())
		f.Do("m1", "stack rm --detach=false app")
		f.Do("m1", p.deployLine())
		p.write(strings.NewReplacer("./public", "./www", "web:", "site:").Replace(file))
		f.Do("m1", p.deployLine()+" --prune")
		f.OutputIs("photo", "m1", "exec app_site cat /www/upload")
	})
}

func TestAStagingCopyIsWarnedOfProductionsVolume(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const file = `{volumes: {up: {%s}}, services: {%s: {image: "busybox:%[2]s", restart: always, command: [sh, -c, "sleep 1d #%[2]s"], volumes: ["up:/u"]}}}`
		f.Do("m1", deployLocal+f.File(fmt.Sprintf(file, "name: uploads", "web"))+" shop")
		f.Do("m1", deployLocal+f.File(fmt.Sprintf(file, "", "web"))+" app")
		time.Sleep(10 * time.Second)
		f.Refused(1, "data of shop_web in the stack shop", "m1", deployLocal+f.File(fmt.Sprintf(file, "name: uploads", "demo"))+" --strict demo")
		f.Do("m1", deployLocal+f.File(fmt.Sprintf(file, "name: uploads, external: true", "demo"))+" --strict demo")
		f.Refused(1, "the files have none of the stack's services", "m1", deployLocal+f.File(strings.Replace(fmt.Sprintf(file, "", "wiki"), "busybox", "waiter", 1))+" --strict app")
	})
}

// everyMount has a mount of each kind. Its database counts the servers that run.
const everyMount = `compose.yaml=volumes: {named: {}}
x-skep: {paths: {./seed: seed}}
x-app: &app {image: busybox, restart: always, environment: {V: "%d"}}
services:
  web:
    <<: *app
    command: sleep 1000d
    volumes: [./code:/code, ./settings.json:/settings.json]
    deploy: {update_config: {order: start-first}, labels: {skep.backup: "@yearly"}}
  db:
    <<: *app
    command: [sh, -c, "touch /named/PG_VERSION; sleep 1000d"]
    volumes: [named:/named, /anonymous, ./missing:/missing, ./seed:/seed, ./conf:/conf]
    deploy: {replicas: %d, labels: {skep.backup: "@yearly"}}
`

// TestNoMountOfAComposeProjectLosesAWrite plays random days of a project.
func TestNoMountOfAComposeProjectLosesAWrite(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 2, 550967863) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
				f.Do("m1", "node update --availability pause m1")
				f.Do("m1", "backup target add --passphrase-file "+f.File("a passphrase of some length")+" local "+t.TempDir())
				d := &days{project: newProject(f, "settings.json=", "seed/rows=", "conf/rows="), Rand: rand.New(rand.NewPCG(seed, 0))}
				d.change()
				for range 12 {
					d.check()
					all := []func(){d.change, d.change, d.rollBack, d.crash, d.powerCut, d.secondServer, d.removeStack, d.restore}
					all[d.IntN(len(all))]()
				}
				d.check()
			})
		})
	}
}

// days has what the user knows of the project everyMount.
type days struct {
	project
	*rand.Rand
	version int
	served  []int // the versions since the stack was created
	rows    int   // in each of the files
}

var rowFiles = map[string][]string{
	"web": {"/code/rows", "/settings.json"},
	"db":  {"/named/rows", "/anonymous/rows", "/missing/rows", "/seed/rows", "/conf/rows"},
}

// check wants all rows and the present code, and adds a row.
func (d *days) check() {
	d.T.Helper()
	for _, service := range []string{"web", "db"} {
		d.Running("m1", "app_"+service, 1)
		for _, file := range rowFiles[service] {
			if got := d.in(service, "echo row >>"+file+"; cat "+file); strings.Count(got, "row") != d.rows+1 {
				d.T.Fatalf("%s of %s has %q, want %d rows", file, service, got, d.rows+1)
			}
		}
	}
	d.rows++
	d.OutputIs(fmt.Sprint(d.served[len(d.served)-1]), "m1", "exec app_web cat /code/version")
	time.Sleep(time.Duration(d.IntN(3)) * 4 * time.Second)
}

func (d *days) change() {
	d.version++
	d.write(fmt.Sprintf(everyMount, d.version, 1), fmt.Sprint("code/version=", d.version), fmt.Sprint("conf/version=", d.version))
	d.Do("m1", d.deployLine())
	d.served = append(d.served, d.version)
}

func (d *days) rollBack() {
	if d.change(); len(d.served) > 1 {
		d.Do("m1", "stack rollback app")
		d.served = append(d.served, d.served[len(d.served)-2])
	}
}

func (d *days) crash() {
	d.Do("m1", "kill app_"+[]string{"web", "db"}[d.IntN(2)]+".1")
	time.Sleep(time.Minute)
}

func (d *days) powerCut() {
	node := d.Running("m1", "app_"+[]string{"web", "db"}[d.IntN(2)], 1)[0].Node
	d.Skep("machine", "kill", node)
	time.Sleep(time.Duration(d.IntN(2)) * time.Minute)
	d.Skep("machine", "start", node)
	time.Sleep(2 * time.Minute)
}

func (d *days) secondServer() {
	d.Try("m1", "service scale --detach app_db=2")
	time.Sleep(30 * time.Second)
	runs := func(t fleet.Task) bool { return t.State == "Running" }
	if n := len(slices.DeleteFunc(d.Tasks("m1", "app_db"), func(t fleet.Task) bool { return !runs(t) })); n != 1 {
		d.T.Fatalf("%d database servers run", n)
	}
	d.Do("m1", "service scale --detach app_db=1")
	time.Sleep(30 * time.Second)
}

func (d *days) removeStack() {
	d.Do("m1", "stack rm --detach=false app")
	time.Sleep(time.Minute)
	for _, node := range []string{"w1", "w2"} {
		d.Do(node, "volume prune -af")
	}
	d.served = nil
	d.change()
}

func (d *days) restore() {
	time.Sleep(10 * time.Second)
	d.Do("m1", "backup run app_web")
	d.Do("m1", "backup run app_db")
	rows := d.rows
	d.check()
	d.Do("m1", "backup restore app_web")
	d.Do("m1", "backup restore app_db")
	d.rows = rows
}

func TestAnUploadNamesFilesThatGitIgnores(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		p := newProject(f, "compose.yaml=services: {web: {image: busybox, command: sleep 1d, volumes: ['./site:/site:ro']}}",
			"site/index.html=hello", "site/.env=KEY=1", ".gitignore=.env")
		if out, err := exec.Command("git", "init", p.dir).CombinedOutput(); errors.Is(err, exec.ErrNotFound) {
			t.Skip("git is not installed")
		} else if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		f.Says("with files that git ignores, such as site/.env", "m1", p.deployLine())
	})
}
