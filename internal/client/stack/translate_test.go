package stack

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/client/stack/compose/translate"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/testenv"
)

// project is a folder with a Compose project, which is the working directory, and a swarm of the nodes a, b and c.
type project struct {
	*testing.T
	dir      string
	swarm    *plantest.Swarm
	facts    translate.Facts
	warnings string // of the last deploy
	portable string // of the last deploy
}

func newProject(t *testing.T, files ...string) *project {
	p := &project{T: t, dir: t.TempDir(), swarm: plantest.New(), facts: translate.Facts{KeepData: new(true)}}
	t.Chdir(p.dir)
	t.Setenv("HOME", t.TempDir())
	for _, name := range []string{"a", "b", "c"} {
		p.facts.Nodes = append(p.facts.Nodes, swarm.Node{ID: name, Description: swarm.NodeDescription{Hostname: name}})
	}
	p.write(files...)
	return p
}

// write creates files, each given as NAME or NAME=CONTENT. If one is .gitignore, it adds all to a git repository.
func (p *project) write(files ...string) {
	p.Helper()
	for _, file := range files {
		name, content, given := strings.Cut(file, "=")
		if !given {
			content = name
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o644)); err != nil {
			p.Fatal(err)
		}
	}
	if _, err := os.Stat(".gitignore"); err == nil {
		if _, err := exec.LookPath("git"); err != nil {
			testenv.Missing(p.T, "%v", err)
		}
		if out, err := exec.Command("sh", "-c", "git init -q && git add .").CombinedOutput(); err != nil {
			p.Fatal(err, string(out))
		}
	}
}

// plan translates the project and plans its deploy.
func (p *project) plan(src compose.Source) (*plan.Plan, error) {
	files, err := reader.Load(p.Context(), "app", src)
	if err != nil {
		return nil, err
	}
	want, err := files.Stack("app")
	if err != nil {
		return nil, err
	}
	facts := p.facts
	computer := &projectFiles{ctx: p.Context(), stack: "app", pasted: src.Pasted, cloned: src.Cloned}
	facts.Services, facts.Computer = p.swarm.Services, computer
	if all := p.swarm.Contents; len(all) > 0 {
		facts.Deployed = all[len(all)-1].Stack.Services
	}
	result, err := translate.Stack(want, facts)
	if err != nil {
		return nil, err
	}
	text, err := files.Portable(want, nil)
	p.warnings, p.portable = strings.Join(slices.Concat(files.Notes, result.Warnings, computer.count(want, &p.swarm.State.State)), "\n"), string(text)
	return p.swarm.Plan(want, false), err
}

// deploy deploys a Compose file, and checks that neither it nor the dashboard's form of it changes anything afterwards.
func (p *project) deploy(text string) *plan.Plan {
	p.Helper()
	p.write("compose.yaml=" + text)
	plan, err := p.plan(compose.Source{})
	if err != nil {
		p.Fatal(err)
	}
	p.swarm.Apply(p, plan)
	p.swarm.Ended = nil
	later := *p
	for _, src := range []compose.Source{{}, {Files: []string{"-"}, Stdin: strings.NewReader(p.portable), Pasted: true}} {
		if again, err := later.plan(src); err != nil {
			p.Errorf("%v in\n%s", err, p.portable)
		} else if again.Changes() {
			p.Errorf("another deploy (dashboard: %t) changes:\n%s", src.Pasted, told(again))
		}
	}
	return plan
}

func (p *project) refuses(text, words string) {
	p.Helper()
	p.write("compose.yaml=" + text)
	if _, err := p.plan(compose.Source{}); err == nil || !strings.Contains(err.Error(), words) {
		p.Errorf("got %v, want a refusal with %q", err, words)
	}
}

func (p *project) spec(service string) *swarm.ServiceSpec {
	return &p.swarm.State.Service("app_" + service).Spec
}

// mounts checks the mounts of a service, each described as TARGET=WHAT.
func (p *project) mounts(service, want string) {
	p.Helper()
	var got []string
	for _, m := range cluster.MountsOf(p.spec(service)) {
		what := cmp.Or(strings.Replace(m.Source, p.dir, "DIR", 1), string(m.Type))
		switch o := m.VolumeOptions; {
		case bundle.Shipped(m):
			what = "files"
			if key := cluster.CopyKey(p.spec(service).Name, p.spec(service).TaskTemplate.ContainerSpec.Labels, m); key != "" {
				what = "copy:" + key
			}
		case o != nil && len(cluster.MountedImages([]mount.Mount{m})) > 0:
			what = filepath.Join(what, o.Subpath) + "+seed"
		case o != nil:
			what = filepath.Join(what, o.Subpath)
		case m.BindOptions != nil && m.BindOptions.CreateMountpoint:
			what += "+create"
		}
		got = append(got, m.Target+"="+what)
	}
	p.is(strings.Join(got, " "), want)
}

func (p *project) is(got any, want string) {
	p.Helper()
	if fmt.Sprint(got) != want {
		p.Errorf("got %v, want %s", got, want)
	}
}

func (p *project) warns(words string) {
	p.Helper()
	if !strings.Contains(p.warnings, words) || words == "" && p.warnings != "" {
		p.Errorf("the warnings are %q, want %q", p.warnings, words)
	}
}

func mounting(volumes string) string {
	return "services: {web: {image: i, volumes: [" + volumes + "]}}\n"
}

func updated(p *plan.Plan) (names []string) {
	for _, s := range p.Steps {
		if s.Verb == skepapi.Update {
			names = append(names, s.Service.Name)
		}
	}
	return names
}

func TestWhatAPathBecomes(t *testing.T) {
	for _, c := range []struct{ volumes, files, want, warning string }{
		{"./n.conf:/n.conf", "n.conf", "/n.conf=copy:n-conf", ""},
		{"./site:/s", "site/index.html", "/s=copy:site", ""},
		{"./site:/s", "site/logo.png .gitignore=", "/s=copy:site", ""},
		{"./site:/config", "site/photo.jpg", "/config=copy:site", ""},
		{"./zones:/z:ro", "zones/places.db=\x00", "/z=files", ""},
		{"./dist:/s:ro", "dist/logo.png .gitignore=dist", "/s=files", ""},
		{"./db:/docker-entrypoint-initdb.d", "db/init.sql", "/docker-entrypoint-initdb.d=copy:db", ""},
		{"./data/db:/d", "", "/d=app_data-db", ""},
		{"{type: bind, source: ./pg, target: /d}", "", "/d=app_pg", ""},
		{"~/notes:/d", "", "/d=app_notes", ""},
		{"./files:/d", "files/.gitkeep .gitignore=", "/d=app_files", ""},
		{"./pg:/d", "pg/PG_VERSION .gitignore=pg", "/d=app_pg", "are not uploaded"},
		{"./data:/d", "data/users.json .gitignore=", "/d=copy:data", ""},
		{"./acme.json:/a", "acme.json=", "/a=copy:acme-json", ""},
		{"./certs:/c:ro", "", "/c=tmpfs", "does not exist"},
		{"/no/such/folder:/d", "", "/d=/no/such/folder+create", "no node has"},
		{"/no/such/folder:/d:ro", "", "/d=tmpfs", "does not exist"},
		{"./data:/d:ro, ./data/db:/db", "", "/d=app_data /db=app_data/db", ""},
		{"./data:/d, ./data/a.conf:/a:ro", "data/a.conf", "/d=app_data /a=files /d/a.conf=files", ""},
		{".:/app, ./pg:/db", "main.py pg/PG_VERSION .gitignore=pg", "/app=copy:project /db=app_pg /app/pg=app_pg", "are not uploaded"},
		{".:/app", "main.py data/.gitkeep", "/app=copy:project", ""},
		{".:/app, ./static:/s", "main.py static/a.css", "/app=copy:project /s=copy:static /app/static=copy:static", ""},
		{".:/app, /app/lib", "main.py lib/x.sqlite", "/app=copy:project /app/lib=volume", ""},
	} {
		t.Run(c.volumes, func(t *testing.T) {
			p := newProject(t, strings.Fields(c.files)...)
			p.deploy(mounting(c.volumes))
			p.mounts("web", c.want)
			p.warns(c.warning)
			p.is(p.spec("web").Labels[labels.KeepData] != "", fmt.Sprint(strings.Contains(c.want, "=app_") || strings.Contains(c.want, "+create")))
		})
	}
}

func TestUnclearPathsAreRefusedUntilTheFileChooses(t *testing.T) {
	for _, c := range []struct{ volume, file, reason string }{
		{"./x:/d", "x/PG_VERSION", "has a database"},
		{"./x:/d:ro", "x/deep/app.db=SQLite format 3\x00", "has a database"},
		{"./x:/d", "x=SQLite format 3\x00", "mount its folder"},
		{"./x:/d", "x/bolt.db=\x00", "has a database (bolt.db)"},
		{"./x:/d", "x/index.html|.gitignore=x", "ignored by git"},
	} {
		t.Run(c.reason, func(t *testing.T) {
			p := newProject(t, strings.Split(c.file, "|")...)
			p.refuses(mounting(c.volume), c.reason)
			p.deploy(mounting(c.volume) + "x-skep: {paths: {./x: seed}}")
			p.is(cluster.MountsOf(p.spec("web"))[0].Source, "app_x")
		})
	}
	p := newProject(t)
	p.write("app.db=")
	p.refuses(mounting("./app.db:/app/a.db"), "mount its folder")
	p.refuses(mounting("./ngnix.conf:/etc/nginx.conf"), "does not exist")
	p.refuses(mounting(t.TempDir()+":/d"), "this computer has it, and no node does")
	p.refuses(mounting("./x:/d")+"x-skep: {paths: {./y: seed}}", "no service mounts ./y")
	p.refuses(mounting("./x:/d")+"x-skep: {paths: {./x: upload}}", "is none of")
}

func TestAChangedFileUpdatesOnlyItsServices(t *testing.T) {
	p := newProject(t, "a.conf", "conf/b.conf", "conf/local.conf")
	const file = "services: {a: {image: i, volumes: [./a.conf:/c]}, b: {image: i, volumes: [./conf:/c]}}"
	p.deploy(file)
	p.write("conf/b.conf=new")
	p.is(updated(p.deploy(file)), "[b]")
	if err := os.Remove("conf/local.conf"); err != nil {
		t.Fatal(err)
	}
	p.deploy(file)
	p.warns("./conf has 1 file, and had 2")
	if err := os.RemoveAll("conf"); err != nil {
		t.Fatal(err)
	}
	p.refuses(file, "was uploaded so far")
}

func TestAVolumeStaysAVolume(t *testing.T) {
	p := newProject(t)
	p.deploy(mounting("./x/db:/db"))
	p.write("x/db/my.conf")
	p.deploy(mounting("./x/db:/db, ./x:/all"))
	p.mounts("web", "/db=app_x-db /all=app_x /all/db=app_x-db")
	p.refuses(mounting("./x:/all, x:/other")+"volumes: {x: }", "also declare a volume")

	p.swarm = plantest.New() // the stack was removed
	p.facts.Volumes = []skepapi.NodeVolume{{Name: "app_x-db", Labels: map[string]string{cluster.LabelFolder: "./x/db"}}}
	p.deploy(mounting("./x/db:/db, ./x/db/wal:/wal"))
	p.mounts("web", "/db=app_x-db /wal=app_x-db/wal")
}

func TestDifferentPathsGetDifferentVolumes(t *testing.T) {
	p := newProject(t)
	p.deploy(mounting("./a/b:/1, ./a-b:/2, ./data:/3, data:/4") + "volumes: {data: }")
	names := map[string]bool{}
	for _, m := range cluster.MountsOf(p.spec("web")) {
		names[m.Source] = true
	}
	p.is(len(names), "4")
}

func TestABindStaysABind(t *testing.T) {
	p := newProject(t, "n.conf")
	file := "services: {web: {image: i, command: x, volumes: [./data:/d, ./n.conf:/n, v:/v]}, db: {image: i, volumes: [v:/v]}}\nvolumes: {v: }"
	deploy(t, p.swarm, file, false) // without a translation, as docker stack deploy does
	p.facts.NodesWith = map[string][]string{p.dir + "/data": {"a"}, p.dir + "/n.conf": {"a"}}
	p.is(p.deploy(file).Changes(), "false")
	p.warns("")

	t.Chdir(t.TempDir()) // another clone
	p.is(p.deploy(file).Changes(), "false")
	p.warns("./data is not uploaded")
	p.refuses(strings.Replace(file, "./data", "./other", 1), "may hold data")
}

func TestANewServiceRunsWhereItsPathIs(t *testing.T) {
	for nodes, want := range map[string]string{"b": "[node.hostname==b]", "a b": "[node.hostname!=c]", "a b c": "[]"} {
		p := newProject(t, "n.conf")
		p.facts.NodesWith = map[string][]string{p.dir + "/n.conf": strings.Fields(nodes)}
		p.deploy(mounting("./n.conf:/n"))
		p.mounts("web", "/n=DIR/n.conf")
		p.is(cluster.ConstraintsOf(p.spec("web")), want)
	}
}

func TestServicesThatShareVolumesRunTogether(t *testing.T) {
	p := newProject(t)
	const file = `
services:
  app: {image: i, volumes: [aa:/a]}
  db: {image: i, volumes: [./b:/b]}
  save: {image: i, volumes_from: [app, "db:ro"]}
  other: {image: i}
volumes: {aa: }
`
	groups := func() (all []string) {
		for _, name := range []string{"app", "db", "save", "other"} {
			all = append(all, p.spec(name).Labels[labels.OneNode])
		}
		return all
	}
	p.deploy(file)
	p.is(groups(), "[app app app ]")
	p.mounts("save", "/a=app_aa /b=app_b")
	p.deploy(file + "x-skep: {one_node: true}")
	p.is(groups(), "[true true true true]")
}

func TestNamesOfCompose(t *testing.T) {
	p := newProject(t)
	p.deploy(`
services:
  my.db: {image: i, container_name: shop-db, networks: [meet.x]}
  web: {image: i, links: ["my.db:database", "my.db:web"], networks: [meet.x]}
networks: {meet.x: {driver: bridge}}`)
	p.is(p.spec("my-db").TaskTemplate.Networks[0].Aliases, "[my.db shop-db database]")
	p.is(p.swarm.Networks[0].Name, "app_meet-x")
	p.warns("service web: links is ignored: the name web leads to the service web")
	p.refuses("services: {a.b: {image: i}, a-b: {image: i}}", "would both be named")
}

func TestPrivilegesNeedNodesThatAllowThem(t *testing.T) {
	p := newProject(t)
	p.facts.Nodes[0].Description.Engine.Labels = map[string]string{labels.Allow: "privileged,devices"}
	p.deploy(`
services:
  any: {image: i, privileged: true}
  vpn: {image: i, privileged: true, devices: [/dev/net/tun], deploy: {placement: {constraints: [node.hostname==a]}}}`)
	p.warns("service any: privileged is ignored")
	for name, want := range map[string]string{"any": "false 0", "vpn": "true 1"} {
		rights, _ := cluster.RightsOf(&p.spec(name).TaskTemplate)
		p.is(fmt.Sprint(rights.Privileged, len(rights.Devices.Paths)), want)
	}
}

func TestADeployStartsEndedServersButNoOneShots(t *testing.T) {
	p := newProject(t)
	const file = `
services:
  db: {image: i, restart: on-failure}
  web: {image: i, restart: "no", ports: [80]}
  seed: {image: i, restart: "no"}
  buckets: {image: i, command: make}`
	p.deploy(file)
	p.swarm.Ended = map[string]bool{}
	for _, s := range p.swarm.Services {
		p.is(s.Spec.TaskTemplate.RestartPolicy.Condition, "on-failure")
		p.swarm.Ended[s.ID] = true
	}
	p.is(updated(p.deploy(file)), "[db web]")
}

func TestASiteWithoutPortsIsNoOneShot(t *testing.T) {
	plan := newProject(t).deploy(`services: {web: {image: i, command: serve, deploy: {labels: {skep.http.host: a.test}}}}`)
	if plan.Stack.Services[0].OneShot {
		t.Error("it is not restarted after exit code 0")
	}
}

func TestAnAwaitedJobRunsAgainWhenItsDependentChanges(t *testing.T) {
	p := newProject(t)
	const file = "services: {migrate: {image: i}, web: {%s, depends_on: {migrate: {condition: service_completed_successfully}}}}"
	p.deploy(fmt.Sprintf(file, "image: one"))
	p.is(updated(p.deploy(fmt.Sprintf(file, "image: two"))), "[migrate web]")
	p.is(updated(p.deploy(fmt.Sprintf(file, "image: two, scale: 2"))), "[web]")
}

func TestVolumesOfAProjectAreKeptInAnySwarm(t *testing.T) {
	p := newProject(t)
	p.facts.KeepData = nil
	p.deploy("services: {db: {image: i}, files: {image: i, scale: 2, volumes: [vv:/v]}, web: {image: i, scale: 2}}\nvolumes: {vv: }")
	for name, want := range map[string]string{"db": "true", "files": "true", "web": ""} {
		p.is(p.spec(name).Labels[labels.KeepData], want)
	}
	p.swarm = plantest.New()
	if _, err := p.plan(compose.Source{Files: []string{"compose.yaml"}}); err != nil {
		t.Fatal(err)
	}
	p.warns("each node has its own")
}

func TestReplicasThatShareAVolumeWithAnotherServiceStayWithIt(t *testing.T) {
	p := newProject(t, `prod.yml=
services:
  web: {image: i, deploy: {replicas: 2}, volumes: [uploads:/u]}
  worker: {image: i, deploy: {replicas: 2}, volumes: [uploads:/u]}
  cache: {image: i, deploy: {replicas: 2}, volumes: [cache:/c]}
volumes: {uploads: , cache: }`)
	plan, err := p.plan(compose.Source{Files: []string{"prod.yml"}})
	if err != nil {
		t.Fatal(err)
	}

	for _, s := range plan.Stack.Services {
		p.is(s.Spec.Labels[labels.KeepData], map[string]string{"web": "true", "worker": "true"}[s.Name])
	}
}

func TestServicesShareTheCopyOfAPathUnlessItsWritesMayBeDropped(t *testing.T) {
	p := newProject(t, "public/index.html")
	const file = "services: {gen: {image: i, volumes: [./public:/p]}, web: {image: i, volumes: [./public:/w:ro]}}\n"
	p.deploy(file)
	p.mounts("gen", "/p=copy:public")
	p.mounts("web", "/w=copy:public")
	p.is(p.spec("web").Labels[labels.OneNode], "gen")
	p.deploy(file + "x-skep: {paths: {./public: files}}")
	p.mounts("gen", "/p=files")
	p.mounts("web", "/w=files")
}

func TestAMountKeepsItsCopy(t *testing.T) {
	p := newProject(t, "site/index.html", "www/index.html")
	p.deploy(mounting("./site:/s"))
	p.spec("web").TaskTemplate.ContainerSpec.Labels = map[string]string{compose.LabelStack: "app"} // as skep 1.2 has deployed it
	p.is(p.deploy(mounting("./site:/s")).Changes(), "false")
	key := cluster.DefaultCopy("app", "app_web", "/s")
	p.deploy(mounting("./www:/s"))
	p.mounts("web", "/s=copy:"+key)

	p.swarm = plantest.New() // the stack was removed
	p.facts.Volumes = []skepapi.NodeVolume{{Name: cluster.CopyVolume("app", key)}}
	p.deploy(mounting("./www:/s"))
	p.mounts("web", "/s=copy:"+key)
}

func TestALocalDatabaseInAnUploadedFolderStaysOnTheComputer(t *testing.T) {
	p := newProject(t, "app/main.py")
	p.deploy(mounting("./app:/app"))
	p.write("app/db.sqlite3=SQLite format 3\x00", "app/db.sqlite3-journal")
	p.is(p.deploy(mounting("./app:/app")).Changes(), "false")
	p.warns("./app/db.sqlite3 is a database of this computer")
}

func TestFilesThatWouldNotReachAnEmptyVolumeAreRefused(t *testing.T) {
	p := newProject(t)
	p.deploy(mounting("./dist:/s"))
	p.write("dist/index.html")
	p.facts.Volumes = []skepapi.NodeVolume{{Name: "app_dist", Kept: true, Empty: true}}
	p.refuses(mounting("./dist:/s"), "its volume app_dist is empty")
}

func TestAServerCanListenOnTheNameOfItsService(t *testing.T) {
	for command, want := range map[string]string{"httpd -p db:80": "db", "mongod --bind_ip db": "db", "serve db": "", "get other-db:80": ""} {
		p := newProject(t)
		p.deploy("services: {db: {image: i, command: '" + command + "'}}")
		p.is(p.spec("db").TaskTemplate.ContainerSpec.Hostname, want)
	}
}

func TestAConfigStaysExecutable(t *testing.T) {
	p := newProject(t, "start.sh")
	if err := os.Chmod("start.sh", 0o755); err != nil {
		t.Fatal(err)
	}
	p.deploy("{services: {web: {image: i, configs: [start]}}, configs: {start: {file: start.sh}}}")
	p.is(p.spec("web").TaskTemplate.ContainerSpec.Configs[0].File.Mode, "-r-xr-xr-x")
}

func TestANamedFileMayBeWrittenForASwarm(t *testing.T) {
	for web, oneShot := range map[string]string{"restart: always": "true", "restart: always, deploy: {replicas: 2}": "false", "init: true": "false"} {
		p := newProject(t, "prod.yml=services: {base: {image: i}, web: {image: i, "+web+"}}")
		plan, err := p.plan(compose.Source{Files: []string{"prod.yml"}})
		if err != nil {
			t.Fatal(err)
		}
		p.is(plan.Stack.Services[0].OneShot, oneShot)
	}
}

func TestAServiceThatFollowsAPathTakesItsGroupAlong(t *testing.T) {
	p := newProject(t, "n.conf")
	p.facts.NodesWith = map[string][]string{p.dir + "/n.conf": {"a"}}
	p.deploy("services: {app: {image: i, volumes: [./static:/s]}, web: {image: i, volumes: [./static:/s, ./n.conf:/n]}}")
	p.is(p.spec("web").Labels[labels.OneNode], "app")
}

// siteFile returns a Compose file of a service with a host name, and with more fields, settings of deploy and labels.
func siteFile(fields, deploy, label string) string {
	return fmt.Sprintf("services: {web: {image: i, deploy: {labels: [skep.http.host=a.test, %s], %s}, %s}}", label, deploy, fields)
}

// startsFirst checks the order of the updates and of the rollbacks of web.
func (p *project) startsFirst(want bool) {
	p.Helper()
	for _, c := range []*swarm.UpdateConfig{p.spec("web").UpdateConfig, p.spec("web").RollbackConfig} {
		p.is(c != nil && c.Order == swarm.UpdateOrderStartFirst && c.Parallelism == 1, fmt.Sprint(want))
	}
}

func TestANewSiteStartsFirstWhileItCan(t *testing.T) {
	for reason, file := range map[string]string{
		"order stop-first":      siteFile("", "update_config: {order: stop-first}", ""),
		"write to /d":           siteFile("volumes: [./data:/d]", "", ""),
		"port of the host":      siteFile("ports: [{target: 80, published: 81, mode: host}]", "", ""),
		"fixed address":         siteFile("", "endpoint_mode: dnsrr", "skep.ip=10.0.0.9"),
		"max_replicas_per_node": siteFile("", "placement: {max_replicas_per_node: 1}", ""),
		"skep.fence":            siteFile("", "", "skep.fence=30s"),
	} {
		t.Run(reason, func(t *testing.T) {
			p := newProject(t, "n.conf")
			checkWords(t, fmt.Sprint(p.deploy(siteFile("volumes: [./n.conf:/n]", "", "")).Stack.Translations), "start-first", "!interrupt")
			p.startsFirst(true)
			checkWords(t, fmt.Sprint(p.deploy(file).Stack.Translations), "updates interrupt its site", reason)
			p.startsFirst(false)
			p.deploy(siteFile("volumes: [./data:/d]", "", "skep.share-data=true"))
			p.startsFirst(true)
		})
	}
}

func TestThePlanSaysWhyAnApplicationBehindAProxyInterruptsItsSite(t *testing.T) {
	const file = `{volumes: {d: {}}, services: {web: {image: i, depends_on: [app], deploy: {labels: [skep.http.host=a.test]}},
  app: {%s, volumes: ["d:/d"]}}}`
	checkWords(t, fmt.Sprint(newProject(t).deploy(fmt.Sprintf(file, "build: ., image: app")).Stack.Translations), "updates interrupt its site", "write to /d")
	checkWords(t, fmt.Sprint(newProject(t).deploy(fmt.Sprintf(file, "image: db")).Stack.Translations), "!interrupt")
}

func TestAStoredHostNameMakesASiteStartFirst(t *testing.T) {
	p := newProject(t)
	p.facts.Stored.Site.HostName = "a.test"
	p.deploy(mounting(""))
	p.startsFirst(true)
	exported := siteFile("", "update_config: {order: start-first}, rollback_config: {order: start-first}", "skep.http.port=80")
	p.is(p.deploy(exported).Changes(), "false")
	p.is(p.deploy(mounting("")).Changes(), "false")
}

func TestAnExistingSiteKeepsItsOrder(t *testing.T) {
	p := newProject(t)
	deploy(t, p.swarm, siteFile("", "", ""), false)
	plan := p.deploy(siteFile("", "", ""))
	p.is(plan.Changes(), "false")
	checkWords(t, fmt.Sprint(plan.Stack.Translations), "updates interrupt its site", "update_config.order")
	checkWords(t, fmt.Sprint(p.deploy(siteFile("scale: 2", "", "")).Stack.Translations), "!interrupt")
	p.startsFirst(false)
}

func TestThePlanNamesItsDefaults(t *testing.T) {
	p := newProject(t, "compose.yaml={services: {db: {image: i, command: x, volumes: [data:/d]}}, volumes: {data: {}}}")
	p.facts.KeepData = nil
	plan, err := p.plan(compose.Source{})
	if err != nil {
		t.Fatal(err)
	}
	p.is(strings.Count(fmt.Sprint(plan.Stack.Translations), "Compose's default"), "2")
}

func TestADeployRepairsBindsOfPathsThatNoNodeHas(t *testing.T) {
	p := newProject(t, "n.conf")
	file := mounting("./data:/d, ./n.conf:/n")
	p.deploy(file)
	p.facts.Volumes = []skepapi.NodeVolume{{Name: "app_data", Labels: map[string]string{cluster.LabelFolder: "./data"}}}
	deployWithDocker := func() {
		p.spec("web").TaskTemplate.ContainerSpec = stackOf(t, file).Services[0].Spec.TaskTemplate.ContainerSpec
	}
	deployWithDocker()
	p.deploy(file)
	p.mounts("web", "/d=app_data /n=copy:n-conf")
	p.warns("")

	deployWithDocker()
	p.facts.Unasked = []string{"c"} // it may have the paths
	p.deploy(file)
	p.mounts("web", "/d=DIR/data /n=DIR/n.conf")
}

func TestAStackKeepsItsChoiceOfOwners(t *testing.T) {
	p, file := newProject(t, "conf/app.ini"), mounting("./conf:/conf:ro")
	for _, step := range []struct {
		choice string
		kept   bool
	}{
		{"", true}, {"x-skep: {owners: root}", false}, {"", false}, {"x-skep: {owners: keep}", true}, {"", true},
	} {
		if got := p.deploy(file + step.choice).Stack.Services[0].OwnersKept; got != step.kept {
			t.Errorf("after %q: owners kept: %t", step.choice, got)
		}
	}

	p.refuses(file+"x-skep: {owners: me}", "keep or root")
}
