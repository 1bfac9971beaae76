package hosts

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// tutorial is the state of a reader of docs/tutorial.md.
type tutorial struct {
	blocks   []block // that are left
	words    *strings.Replacer
	packages string // flags
	mirror   string // URL of the packages
}

// TestTutorial types the tutorial and the guide for CI, against three servers without skep in a cloud's network.
func TestTutorial(t *testing.T) {
	t.Parallel()
	inCloud(t, typeTutorial)
}

func typeTutorial(t *testing.T) {
	l := newCloudServers(t)
	ca := l.newAuthority("c", 0)
	r := &tutorial{blocks: blocksOf(t, "docs/tutorial.md")}
	// These packages are only downloaded and verified. TestSwarmUpgrade installs signed ones.
	r.packages = l.publish("dist", strings.TrimSpace(l.sh("cat "+repo()+"/VERSION")), "/bin/true", "/bin/true")
	mirror := httptest.NewServer(http.FileServer(http.Dir(filepath.Join(l.home, "dist"))))
	defer mirror.Close()
	r.mirror = mirror.URL
	url, key := l.startSFTP("nas")
	url = strings.Replace(url, l.ip("nas"), "nas.example.com", 1)
	r.words = strings.NewReplacer(
		"node add ", "node add "+ca.flags+" ",
		"../backup_key", key, "sftp:backup@nas.example.com:/srv/backups", url+t.TempDir(),
	)
	writeFile(t, filepath.Join(l.home, "issuer.pem"), string(ca.IssuedPEM))
	writeFile(t, filepath.Join(l.home, ".curlrc"),
		fmt.Sprintf("silent\nshow-error\nfail\nnoproxy *\ncacert %s/issuer.pem\nresolve shop.example.com:443:%s\n", l.home, l.ip("c")))

	l.step("servers", checkServers)
	l.step("refusals", r.refuse)
	l.step("node add", r.addNodes)
	l.step("deploy", r.deploy)
	l.step("names", resolveNames)
	l.step("CI", deployFromCI)
	l.step("lost server", r.loseServer)
}

// next returns the next commands of the tutorial, after it has saved the files before them.
func (r *tutorial) next(l *laptop) string {
	for ; r.blocks[0].file != ""; r.blocks = r.blocks[1:] {
		path := filepath.Join(l.home, "shop", r.blocks[0].file)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			l.t.Fatal(err)
		}
		writeFile(l.t, path, r.blocks[0].text)
	}
	text := r.blocks[0].text
	r.blocks = r.blocks[1:]
	return "cd shop\n" + strings.TrimSpace(r.words.Replace(text))
}

// checkServers shows that the servers have the obstacles that the other steps must overcome.
func checkServers(l *laptop) {
	l.shows("ssh root@a 'echo $SSH_CLIENT; ip route get "+cloudNameServer+"; ip route get "+l.ip("c")+"'",
		"Welcome to the server\n"+cloudLaptop, cloudNameServer+" via 10.0.1.1", l.ip("c")+" via 10.0.1.1")
	l.fails("for try in {1..9}; do : </dev/tcp/"+l.ip("c")+"/22; done", "Connection refused")
}

func (r *tutorial) refuse(l *laptop) {
	l.sh(`for bad in unsigned forged changed; do cp -rl dist $bad; done
		rm unsigned/SHA256SUMS.sig
		sed -i 's/^./0/; 1s/^/\n/' forged/SHA256SUMS
		for f in changed/*.tar.gz; do rm $f; echo other >$f; done
		cp ssh_config ssh_config.good`)
	l.inside("b", "ufw allow 23/tcp")
	before := l.traces("a", "b", "c")
	const all = " ssh://root@a ssh://root@b ssh://root@c"
	const add = "skep node add "
	signed := add + r.packages
	for _, c := range []struct{ prepare, command, words string }{
		{"", signed + "--key stranger.pub root@a", "is bad: it is made by the key"},
		{"", signed + "--packages unsigned root@a", "the packages are not signed"},
		{"", signed + "--packages forged root@a", "is bad: it is not one of this SHA256SUMS"},
		{"", signed + "--packages changed root@a", "does not have the checksum that was signed"},
		{"", add + "ssh://root@a ssh://guest@b", "b: guest cannot become root"},
		{"", add + "ssh://root@a ssh://root@b:23", "Connection refused"},
		{"", add + "ssh://root@a ssh://deploy@a", "both have the host name a"},
		{"sed -i 's,/user$,/stranger,' ssh_config", add + all, "Permission denied"},
		{"sed -i 's,known_hosts$,none,' ssh_config", add + all, "Host key verification failed"},
		{"ssh root@b iptables -I INPUT -p tcp --dport 2377 -j DROP", add + "root@b root@a", "does not reach port 2377/tcp of b"},
	} {
		l.sh(c.prepare)
		l.fails(c.command, c.words, "Nothing was changed.")
		l.sh("cp ssh_config.good ssh_config")
	}
	l.inside("b", "iptables -D INPUT -p tcp --dport 2377 -j DROP")
	l.fails(add+"--acme-ca release.pub"+all, "must have certificates in PEM")
	l.shows(signed+"--dry-run --packages "+r.mirror+all, "The packages are signed by", "open ports in ufw, join")
	if after := l.traces("a", "b", "c"); after != before {
		l.t.Errorf("the servers have changed from\n%s\nto\n%s", before, after)
	}
}

func (r *tutorial) addNodes(l *laptop) {
	add := r.next(l)
	// The connections are lost in the middle of the uploads. The name of a step comes before the text of remote.sh.
	l.sh(`cp bin/ssh ssh.good
		sed -i '1a case "$*" in *install_package*"# remote.sh"*) head -c 99999 | '$PWD'/ssh.good "$@"; exit;; esac' bin/ssh`)
	l.fails(add, "has not arrived whole", "Run the same command again")
	l.sh("cp ssh.good bin/ssh")
	for _, at := range []string{"is installed", "the swarm is created", "b: has joined", "c: has joined"} {
		l.interrupt(add, at)
	}
	l.shows(add, "The swarm is ready.")
	l.shows("skep node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'", "a Ready Leader\nb Ready Reachable\nc Ready Reachable\n")

	const versions = "skep node inspect -f {{.Version}} a b c; skep service inspect -f {{.Version}} skep-gateway"
	before := l.traces("a", "b", "c") + l.sh(versions)
	if out := l.sh(add); strings.Count(out, "nothing\n") != 3 || before != l.traces("a", "b", "c")+l.sh(versions) {
		l.t.Errorf("a second run has changed something:\n%s", out)
	}
	l.fails(add+" --name other", "--name: the hosts would join the swarm of the current context")
	l.sh(add + " --email second@example.com")
	l.shows("skep service inspect skep-gateway", "second@example.com")
	l.sh("skep service update -d --constraint-add node.hostname==none skep-gateway")
	l.fails("skep node add ssh://root@c", "the gateway does not run")
	l.sh("skep gateway enable --constraint ''")
}

func (r *tutorial) deploy(l *laptop) {
	l.load("busybox", "a") // there is no Docker Hub
	l.load("redis-8.0", "a")
	l.sh(r.next(l))
	deploy := r.next(l)
	l.interrupt(deploy, "Building web on a")
	l.interrupt(deploy, "Creating service shop_db")
	before := l.logins("a", "b", "c")
	l.shows(deploy, "Stack shop serves: 2 services, 4 tasks")
	if n := l.logins("a", "b", "c") - before; n != 1 {
		l.t.Errorf("the deploy logged in %d times, want once", n)
	}
	l.shows(r.next(l), "Hello, visitor 1\n")
	l.shows("skep inspect -f {{.HostConfig.LogConfig}} shop_web.1", "max-size:10m")

	first := l.sh("git -C shop rev-parse --short HEAD")
	l.shows(r.next(l), "Welcome, visitor 2\n", strings.TrimSpace(first)+" ", "web: image")
	l.sh("for h in a b c; do skep -H ssh://root@$h system prune -af; done")
	l.shows(deploy, "nothing had to change")
	l.shows(r.next(l), "Hello, visitor 3\n")
}

// resolveNames asks the cloud's name server from each host, and from each task of web.
func resolveNames(l *laptop) {
	for i, name := range []string{"a", "b", "c"} {
		l.shows("ssh root@"+name+" getent hosts nas.example.com", l.ip("nas"))
		l.shows(fmt.Sprintf("skep exec shop_web.%d nslookup -type=a nas.example.com", i+1), l.ip("nas"))
	}
}

// dockerUsesContext runs Docker's own client, which cannot skip what a .bashrc prints.
func dockerUsesContext(l *laptop, servers ...string) {
	for _, name := range servers {
		l.inside(name, "mv "+bashrc+" "+bashrc+".off")
		defer l.inside(name, "mv "+bashrc+".off "+bashrc)
	}
	l.shows("docker --version; docker service ls", "Docker version", "shop_web")
}

func deployFromCI(l *laptop) {
	blocks := blocksOf(l.t, "docs/ci.md")
	typed := strings.NewReplacer("swarm.example.com", l.ip("a"))
	l.sh(typed.Replace(blocks[0].text))
	l.sh("ssh root@a ufw allow 2376/tcp")
	l.sh(`cp -r shop job; mkdir job/skep; cp shop-ci/ca.pem job/skep
		sed -i 's/^    build: web$/    image: ${IMAGE}\n&\n    environment: [FROM=ci]/' job/compose.yaml`)
	image := l.sh("skep service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_web")
	job := "export SKEP_TOKEN=$(cat shop-ci/token) IMAGE=" + image + "cd job\n" + strings.TrimSpace(typed.Replace(blocks[1].text))
	l.shows(job, "Updating service shop_web", "Stack shop serves")
	l.fails(strings.TrimSuffix(job, "shop")+"bank", "shop-ci")
	l.fails(strings.Replace(job, "IMAGE="+image, "IMAGE=web\n", 1)+" --build", "building needs the role admin")
}

// loseServer cuts the power of a, which has the database and is the context's server.
func (r *tutorial) loseServer(l *laptop) {
	if l.tasks("a", "shop_db")[0].node != "a" {
		l.sh("skep volume move shop_data a")
	}
	l.shows(r.next(l), "stays with its service")
	l.load("redis-8.0", "b", "c")
	l.shows("skep info -f 'on {{.Name}}.'", "on a.")
	dockerUsesContext(l, "a")

	l.skep("machine", "kill", "a")
	killed := time.Now()
	l.shows("skep service ls", "shop_web")
	l.t.Logf("the next command ended %.1f s after the context's server was killed", time.Since(killed).Seconds())
	dockerUsesContext(l, "b", "c")

	l.prints("b", "service ps --no-trunc shop_db", "skep backup restore")
	l.shows(r.next(l), "Down")
	l.running("b", "shop_web", 3)
	l.shows(r.next(l), "Hello, visitor 4\n")
	if len(r.blocks) > 0 {
		l.t.Errorf("%s was not typed", r.blocks[0].at)
	}
}
