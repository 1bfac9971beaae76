//go:build root

package sealed

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const buildsProject = `
x-quick: &quick
  stop_signal: SIGKILL
  command: [sleep, "3600"]
services:
  web:
    <<: *quick
    build:
      context: web
      args: {BASE: "${HUB}/base:1"}
      secrets: [token]
    volumes: ["./motd:/motd:ro"]
    deploy:
      mode: global
      update_config: {monitor: 100ms, parallelism: 0}
  db:
    <<: *quick
    image: ${HUB}/base:1
    deploy:
      update_config: {monitor: 100ms}
secrets:
  token: {file: token}
`

const buildsDockerfile = `# syntax=docker/dockerfile:1
ARG BASE
FROM ${BASE}
RUN cat /proc/sys/kernel/random/uuid >/uuid
COPY --link . /src
RUN --mount=type=secret,id=token test ! -e /src/ignored && cat /src/word /run/secrets/token | xargs >/version
`

// buildsSwarm is a swarm with the sealed stacks shop and bank, a registry, and a pipeline with a token for shop.
type buildsSwarm struct {
	*fleet.Fleet
	hub     string
	hubDown *atomic.Bool
	dir     string   // has the projects
	login   string   // a configuration of the client with the password for the repositories below private
	env     []string // of the pipeline
}

func (s buildsSwarm) save(name, text string) {
	path := filepath.Join(s.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		s.T.Fatal(err)
	}
	fleet.WriteFile(s.T, path, text)
}

// ci runs a command in the pipeline, and returns all of its output. It must end with exit and print the words.
func (s buildsSwarm) ci(exit int, words, line string) string {
	s.T.Helper()
	r := s.Exec(s.env, fleet.SkepBin(), strings.Fields(line)...)
	if s.LogCommand("ci $ "+line, r); r.Exit != exit || !strings.Contains(r.Out+r.Err, words) {
		s.T.Errorf("ci $ %s: exit %d, want %d and %q in:\n%s%s", line, r.Exit, exit, words, r.Out, r.Err)
	}
	if exit == 0 && r.Exit != 0 {
		s.T.FailNow()
	}
	return r.Out + r.Err
}

func (s buildsSwarm) deploy(project, stack string) string {
	return "stack deploy -c " + filepath.Join(s.dir, project, "compose.yaml") + " " + stack
}

// build returns the command that deploys a Dockerfile to shop.
func (s buildsSwarm) build(dockerfile string) string {
	s.save("try/compose.yaml", "services:\n  try: {build: .}\n")
	s.save("try/Dockerfile", dockerfile)
	return s.deploy("try", "shop")
}

func (s buildsSwarm) imageOf(service string) string {
	return s.Do("m1", "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} "+service)
}

// webHas checks a file in both tasks of shop_web.
func (s buildsSwarm) webHas(file, want string) {
	s.T.Helper()
	for _, task := range s.Running("m1", "shop_web", 2) {
		s.OutputIs(want, "m1", "exec "+task.ID+" cat "+file)
	}
}

func newBuildsSwarm(t *testing.T) buildsSwarm {
	f := fleet.New(t, "--daemon-arg=--insecure-registry=0.0.0.0/0", "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1")
	s := buildsSwarm{Fleet: f, hubDown: &atomic.Bool{}, dir: t.TempDir()}
	s.hub = testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch _, password, _ := r.BasicAuth(); {
		case s.hubDown.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case password != "secret" && (r.URL.Path == "/v2/" || strings.HasPrefix(r.URL.Path, "/v2/private/")):
			w.Header().Set("WWW-Authenticate", `Basic realm="hub"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			next.ServeHTTP(w, r)
		}
	})
	s.login = "--config " + filepath.Join(s.dir, "login") + " "
	s.save("login/config.json", `{"auths": {"`+s.hub+`": {"auth": "bWU6c2VjcmV0"}}}`)
	f.Env = []string{"HUB=" + s.hub, "DOCKER_CONFIG=" + t.TempDir()}
	f.Do("m1", "tag busybox:1 "+s.hub+"/base:1")
	f.Do("m1", "push -q "+s.hub+"/base:1")
	for _, stack := range []string{"shop", "bank"} {
		for name, text := range map[string]string{
			"compose.yaml": buildsProject, "motd": "hello\n", "token": "key\n",
			"web/Dockerfile": buildsDockerfile, "web/word": "one\n", "web/ignored": "", "web/.dockerignore": "ignored\n",
		} {
			s.save(stack+"/"+name, text)
		}
	}
	certs := filepath.Join(s.dir, "certs")
	f.Do("m1", "access enable")
	token := f.Do("m1", "access create ci --role operate --stack shop --no-context -q --dir "+certs)
	os.Remove(filepath.Join(certs, "cert.pem"))
	os.Remove(filepath.Join(certs, "key.pem"))
	s.env = []string{"DOCKER_HOST=tcp://" + f.IP("m1") + ":2376", "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH=" + certs,
		"DOCKER_CUSTOM_HEADERS=Authorization=Bearer " + token}
	f.Eventually("the API answers on the network", func() string { return f.Exec(s.env, fleet.SkepBin(), "service", "ls").Err })
	return s
}

// TestSealedStackBuildsAndPulls deploys a project with a token, and tries images and builds that are not the stack's.
func TestSealedStackBuildsAndPulls(t *testing.T) {
	fleet.Parallel(t)
	s := newBuildsSwarm(t)
	for _, step := range []struct {
		name string
		run  func(buildsSwarm)
	}{
		{"before the seal", buildsBeforeTheSeal}, {"deploys", buildsDeploys}, {"foreign images", buildsForeignImages},
		{"Dockerfiles", buildsDockerfiles}, {"steps", buildsSteps},
	} {
		s.Step(step.name, func(f *fleet.Fleet) {
			in := s
			in.Fleet = f
			step.run(in)
		})
	}
}

func buildsBeforeTheSeal(s buildsSwarm) {
	s.ci(1, "skep stack seal shop", s.deploy("shop", "shop")+" --dry-run")
	s.ci(1, "skep stack seal STACK", "build "+filepath.Join(s.dir, "shop", "web"))
	s.ci(1, "skep stack seal STACK", "registry login")
	s.ci(1, "skep stack seal shop", "push "+s.hub+"/base:1")
	s.ci(1, "skep stack seal shop", "load -i "+filepath.Join(s.dir, "shop", "motd"))

	s.Do("m1", "access socket --role operate --stack other "+filepath.Join(s.Root, "m1", "other.sock"))
	id := strings.TrimPrefix(s.Do("m1", "image inspect -f {{.Id}} busybox:1"), "sha256:")
	other := tenant.Of(s.Fleet, "m1", "other")
	other.Denied("No such image", "create --pull never "+id[:12]+" true")
	other.Do("create --pull never " + id + " true")
}

func buildsDeploys(s buildsSwarm) {
	deploy := s.deploy("shop", "shop")
	s.Do("m1", "stack seal shop --memory 200m")
	s.ci(1, "skep stack seal shop --registry "+s.hub, deploy+" --dry-run")
	s.ci(2, "skep stack seal shop --registry "+s.hub, deploy)
	s.OutputIs("", "m1", "service ls -q")
	s.Do("m1", "stack seal shop --registry "+s.hub)
	s.ci(0, "RUN cat /proc/sys", deploy)
	s.webHas("/version", "one key")
	s.webHas("/motd", "hello")
	first := s.imageOf("shop_web")

	s.hubDown.Store(true)
	s.ci(1, "the registry has not said", deploy)
	if out := s.ci(0, "nothing had to change", deploy+" --resolve-image changed"); strings.Contains(out, "Building") {
		s.T.Errorf("an unchanged source was built again:\n%s", out)
	}
	s.ci(0, "", "service update -d --no-resolve-image --image "+s.hub+"/base:1 shop_db")
	s.hubDown.Store(false)

	s.save("shop/web/word", "two\n")
	s.save("shop/motd", "goodbye\n")
	s.ci(0, "Building web on w1", deploy+" --build-node w1")
	s.webHas("/version", "two key")
	s.ci(0, "", "stack rollback shop")
	s.webHas("/version", "one key")
	s.webHas("/motd", "hello")
	if now := s.imageOf("shop_web"); now != first {
		s.T.Errorf("the rollback has the image %s, want %s", now, first)
	}

	hubAddr, _, _ := net.SplitHostPort(s.hub)
	s.Do("m1", "stack seal bank --port 8081 --address "+hubAddr+" --registry "+s.hub)
	s.Do("m1", s.deploy("bank", "bank"))
	uuid := func(service string) string { return s.Do("m1", "exec "+s.Running("m1", service, 2)[0].ID+" cat /uuid") }
	if uuid("bank_web") == uuid("shop_web") {
		s.T.Error("two stacks share the cache of a RUN instruction")
	}
}

func buildsForeignImages(s buildsSwarm) {
	s.save("private/Dockerfile", "FROM busybox:1\nRUN echo secret >/private\n")
	private, local := s.hub+"/private/app:1", s.hub+"/local:1"
	id := s.Do("m1", "build -q -t "+private+" -t "+local+" "+filepath.Join(s.dir, "private"))
	s.Do("m1", s.login+"push -q "+private)
	_, bank, _ := strings.Cut(s.imageOf("bank_web"), "@")
	const create = "service create -d --replicas 0 --network shop_default --label com.docker.stack.namespace=shop --name shop_"
	for _, image := range []string{private, private + "@" + id, local, local + "@" + id, s.hub + "/base@" + bank} {
		s.ci(1, "neither built nor can pull", create+"x "+image)
		s.ci(2, image, s.build("FROM "+image+"\n"))
	}
	s.Refused(1, "neither built nor can pull", "m1", create+"x "+local)
	s.ci(2, local, s.build("FROM scratch\nCOPY --from="+local+" /private /\n"))
	s.ci(2, local, s.build("FROM "+s.hub+"/base:1\nRUN --mount=from="+local+",target=/m true\n"))

	// The stack's own login
	own := "--config " + s.T.TempDir() + " "
	s.ci(0, "Login Succeeded", own+"login -u me -p secret "+s.hub)
	s.ci(2, "exit code: 7", own+s.build("FROM "+private+"\nRUN grep secret /private && exit 7\n"))
	s.ci(2, "access denied", s.build("FROM "+private+"@"+id+"\n"))
	s.save("try/compose.yaml", "services:\n  try: {image: "+private+"}\n")
	s.ci(1, "add --with-registry-auth", own+s.deploy("try", "shop"))
	s.ci(0, "", own+create+"private --no-resolve-image --with-registry-auth "+private)
	if got := s.imageOf("shop_private"); got != private+"@"+id {
		s.T.Errorf("the service has the image %s, want the digest %s", got, id)
	}

	// An image that an admin has listed
	s.Do("m1", "stack seal bank --image "+local)
	s.Do("m1", strings.ReplaceAll(create, "shop", "bank")+"listed "+local)
	s.Do("m1", "stack seal bank --image "+s.hub+"/absent:1")
	absent := strings.TrimSuffix(s.build("FROM "+s.hub+"/absent:1\n"), "shop") + "bank"
	s.Refused(2, "an admin must load it here", "m1", absent)
}

func buildsDockerfiles(s buildsSwarm) {
	from := "FROM " + s.hub + "/base:1\n"
	for words, dockerfile := range map[string]string{
		"cannot use the frontend":           "# syntax=" + s.hub + "/frontend\n" + from,
		"cannot use RUN --network=host":     from + "RUN --network=host true\n",
		"cannot use RUN --mount=type=ssh":   from + "RUN --mount=type=ssh true\n",
		"cannot use ADD with the remote so": from + "ADD http://" + s.hub + "/v2/ /file\n",
	} {
		s.ci(2, words, s.build(dockerfile))
	}
	s.save("try/compose.yaml", "services:\n  try: {build: {context: ., network: host, shm_size: 1g}}\n")
	s.ci(1, "cannot use network, shm_size", s.deploy("try", "shop")+" --dry-run")
}

// buildsSteps has builds that end with the exit code 7 if their step sees what it should, so that no service is created.
func buildsSteps(s buildsSwarm) {
	run := func(command string) string {
		return s.build("FROM " + s.hub + "/base:1\nRUN " + command + " && exit 7\n")
	}
	inBank := func(command string) {
		s.T.Helper()
		s.Refused(2, "exit code: 7", "m1", strings.TrimSuffix(run(command), "shop")+"bank")
	}
	const cache = "--mount=type=cache,id=same,target=/cache "
	inBank(cache + "touch /cache/bank")
	inBank(cache + "test -e /cache/bank")
	s.ci(2, "exit code: 7", run(cache+"test ! -e /cache/bank"))

	s.Do("m1", "service create -q --network bank_default --label com.docker.stack.namespace=bank --name bank_who -p 8081:80 skep/whoami")
	connect := func(addr string) string { return "nc -w 1 " + strings.Replace(addr, ":", " ", 1) + " </dev/null" }
	inBank(strings.Replace(connect(s.hub), "-w 1", "-w 60", 1))
	s.ci(2, "exit code: 7", run("! "+connect(s.hub)+" && ! "+connect(s.IP("m1")+":2377")+
		" && ! "+connect(s.IP("w1")+":8081")))
	s.ci(2, "exit code: 7", run("grep -q CapBnd.*a80405fb /proc/self/status")) // without NET_RAW
	s.ci(2, "exit code: 7", run("dd if=/dev/zero of=/dev/null bs=50M count=1 && "+
		"! dd if=/dev/zero of=/dev/null bs=400M count=1"))
}
