//go:build root

package manual

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// tutorial is the state of a reader who runs examples/shop on three servers.
type tutorial struct {
	words    *strings.Replacer
	packages string // flags
	mirror   string // URL of the packages
}

// TestTutorial runs examples/shop with commands of the first month, and types the guide for CI, against three servers
// without skep in a cloud's network.
func TestTutorial(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	cloud.Run(t, typeTutorial)
}

func typeTutorial(t *testing.T) {
	l := newCloudServers(t)
	ca := testca.Start(l.Fleet, "c", 0)
	r := &tutorial{}
	// These packages are only downloaded and verified. TestSwarmUpgrade installs signed ones.
	r.packages = l.Publish("dist", strings.TrimSpace(l.Sh("cat "+fleet.Repo()+"/VERSION")), "/bin/true", "/bin/true")
	mirror := httptest.NewServer(http.FileServer(http.Dir(filepath.Join(l.Home, "dist"))))
	defer mirror.Close()
	r.mirror = mirror.URL
	url, key := backups.StartSFTP(l.Fleet, "nas")
	url = strings.Replace(url, l.IP("nas"), "nas.example.com", 1)
	r.words = strings.NewReplacer(
		"node add ", "node add "+ca.Flags+" ", "node recover ", "node recover --yes ",
		"../backup_key", key, "sftp:backup@nas.example.com:/srv/backups", url+t.TempDir(),
	)
	fleet.WriteFile(t, filepath.Join(l.Home, "issuer.pem"), string(ca.IssuedPEM))
	fleet.WriteFile(t, filepath.Join(l.Home, ".curlrc"),
		fmt.Sprintf("silent\nshow-error\nfail\nnoproxy *\ncacert %s/issuer.pem\nresolve shop.example.com:443:%s\n", l.Home, l.IP("c")))

	l.Step("servers", checkServers)
	l.Step("refusals", r.refuse)
	l.Step("node add", r.addNodes)
	l.Step("deploy", r.deploy)
	l.Step("names", resolveNames)
	l.Step("CI", deployFromCI)
	l.Step("lost server", r.loseServer)
}

// typed returns the commands of the first block of a page that contains a text.
func (r *tutorial) typed(l *sshservers.Laptop, page, text string) string {
	return "cd shop\n" + strings.TrimSpace(r.words.Replace(blockWith(l.T, page, text).text))
}

// checkServers shows that the servers have the obstacles that the other steps must overcome.
func checkServers(l *sshservers.Laptop) {
	l.Shows("ssh root@a 'echo $SSH_CLIENT; ip route get "+cloudNameServer+"; ip route get "+l.IP("c")+"'",
		"Welcome to the server\n"+cloudLaptop, cloudNameServer+" via 10.0.1.1", l.IP("c")+" via 10.0.1.1")
	l.Fails("for try in {1..9}; do : </dev/tcp/"+l.IP("c")+"/22; done", "Connection refused")
}

func (r *tutorial) refuse(l *sshservers.Laptop) {
	l.Sh(`for bad in unsigned forged changed; do cp -rl dist $bad; done
		rm unsigned/SHA256SUMS.sig
		sed -i 's/^./0/; 1s/^/\n/' forged/SHA256SUMS
		for f in changed/*.tar.gz; do rm $f; echo other >$f; done
		cp ssh_config ssh_config.good`)
	l.Inside("b", "ufw allow 23/tcp")
	before := l.Traces("a", "b", "c")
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
		l.Sh(c.prepare)
		l.Fails(c.command, c.words, "Nothing was changed.")
		l.Sh("cp ssh_config.good ssh_config")
	}
	l.Inside("b", "iptables -D INPUT -p tcp --dport 2377 -j DROP")
	l.Fails(add+"--acme-ca-cert release.pub"+all, "must have certificates in PEM")
	l.Shows(signed+"--dry-run --packages "+r.mirror+all, "The packages are signed by", "open ports in ufw, join")
	if after := l.Traces("a", "b", "c"); after != before {
		l.T.Errorf("the servers have changed from\n%s\nto\n%s", before, after)
	}
}

func (r *tutorial) addNodes(l *sshservers.Laptop) {
	add, _, _ := strings.Cut(r.typed(l, tutorialPage, "node add"), "\nskep stack add")
	add += " ssh://root@b ssh://root@c"
	// The connections are lost in the middle of the uploads. The name of a step comes before the text of remote.sh.
	l.Sh(`cp bin/ssh ssh.good
		sed -i '1a case "$*" in *upload*"# remote.sh"*) head -c 99999 | '$PWD'/ssh.good "$@"; exit;; esac' bin/ssh`)
	l.Fails(add, "has not arrived whole", "Run the same command again")
	l.Sh("cp ssh.good bin/ssh")
	for _, at := range []string{"is installed", "the swarm is created", "b: has joined", "c: has joined"} {
		l.Interrupt(add, at)
	}
	l.Shows(add, "The swarm is ready.")
	l.Shows("skep node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'", "a Ready Leader\nb Ready Reachable\nc Ready Reachable\n")

	const versions = "skep node inspect -f {{.Version}} a b c; skep service inspect -f {{.Version}} skep-gateway"
	before := l.Traces("a", "b", "c") + l.Sh(versions)
	if out := l.Sh(add); strings.Count(out, "nothing\n") != 3 || before != l.Traces("a", "b", "c")+l.Sh(versions) {
		l.T.Errorf("a second run has changed something:\n%s", out)
	}
	l.Fails(add+" --name other", "--name: the hosts would join the swarm of the current context")
	l.Sh(add + " --email second@example.com")
	l.Shows("skep service inspect skep-gateway", "second@example.com")
	l.Sh("skep service update -d --constraint-add node.hostname==none skep-gateway")
	l.Fails("skep node add ssh://root@c", "the gateway does not run")
	l.Sh("skep gateway update --constraint ''")
}

func (r *tutorial) deploy(l *sshservers.Laptop) {
	l.Load("busybox", "a") // there is no Docker Hub
	l.Load("redis-8.0", "a")
	example := strings.Split(strings.TrimSpace(blockWith(l.T, "examples/shop/README.md", "stack deploy").text), "\n")
	password, deploy, visit := example[0], "cd shop\n"+example[1], example[2]
	l.Sh("cp -r " + fleet.Repo() + "/examples/shop/. shop; cd shop\n" + password +
		"\necho db_password >.gitignore; git init -q; git add .; git commit -q -m 'Count visitors'")
	l.Interrupt(deploy, "Building web on a")
	l.Interrupt(deploy, "Creating service shop_db")
	before := logins(l, "a", "b", "c")
	l.Shows(deploy, "Stack shop serves: 2 services, 4 tasks")
	if n := logins(l, "a", "b", "c") - before; n != 1 {
		l.T.Errorf("the deploy logged in %d times, want once", n)
	}
	l.Shows(visit, "Hello, visitor 1\n")
	l.Shows("skep inspect -f {{.HostConfig.LogConfig}} shop_web.1", "max-size:10m")

	first := l.Sh("git -C shop rev-parse --short HEAD")
	l.Sh("cd shop; sed -i s/Hello/Welcome/ web/index.cgi; git commit -q -a -m 'Say welcome'")
	l.Sh(deploy)
	l.Shows("curl https://shop.example.com", "Welcome, visitor 2\n")
	l.Shows(r.typed(l, pushPage, "stack history"), strings.TrimSpace(first)+" ", "web: image")
	l.Sh("for h in a b c; do skep -H ssh://root@$h system prune -af; done")
	l.Shows(deploy, "nothing had to change")
	l.Shows(r.typed(l, pushPage, "stack rollback")+"\ncurl https://shop.example.com", "Hello, visitor 3\n")
}

// resolveNames asks the cloud's name server from each host, and from each task of web.
func resolveNames(l *sshservers.Laptop) {
	for i, name := range []string{"a", "b", "c"} {
		l.Shows("ssh root@"+name+" getent hosts nas.example.com", l.IP("nas"))
		l.Shows(fmt.Sprintf("skep exec shop_web.%d nslookup -type=a nas.example.com", i+1), l.IP("nas"))
	}
}

// dockerUsesContext runs Docker's own client, which cannot skip what a .bashrc prints.
func dockerUsesContext(l *sshservers.Laptop, servers ...string) {
	for _, name := range servers {
		l.Inside(name, "mv "+bashrc+" "+bashrc+".off")
		defer l.Inside(name, "mv "+bashrc+".off "+bashrc)
	}
	l.Shows("docker --version; docker service ls", "Docker version", "shop_web")
}

func deployFromCI(l *sshservers.Laptop) {
	blocks := blocksOf(l.T, "docs/apps/git-and-ci.md")
	typed := strings.NewReplacer("swarm.example.com", l.IP("a"))
	l.Sh(typed.Replace(blockWith(l.T, colleaguePart, "access enable").text)) // serves the API
	l.Load("busybox", "a")                                                   // there is no Docker Hub, so the stack gets the images of the nodes
	l.Sh(strings.Replace(typed.Replace(blocks[0].text), "stack seal shop", "stack seal shop --image busybox --image redis:8.0", 1))
	l.Sh("ssh root@a ufw allow 2376/tcp")
	l.Sh(`cp -r shop job; mkdir job/skep; cp shop-ci/ca.pem job/skep
		sed -i s/Welcome/Hello/ job/web/index.cgi # as after the rollback
		echo 'RUN echo ci >/built-by' >>job/web/Dockerfile`)
	job := "export SKEP_TOKEN=$(cat shop-ci/token)\ncd job\n" + strings.TrimSpace(typed.Replace(blocks[1].text))
	l.Shows(job, "Building web", "Updating service shop_web", "Stack shop serves")
	l.Fails(strings.TrimSuffix(job, "shop")+"bank", "bank")
}

// loseServer cuts the power of a, which has the database and is the context's server.
func (r *tutorial) loseServer(l *sshservers.Laptop) {
	if l.Tasks("a", "shop_db")[0].Node != "a" {
		l.Sh("skep volume move shop_data a")
	}
	l.Shows(r.typed(l, serversPage, "backup target add")+"\nskep volume ls --nodes", "stays with its service")
	l.Load("redis-8.0", "b", "c")
	l.Shows("skep info -f 'on {{.Name}}.'", "on a.")
	dockerUsesContext(l, "a")

	l.Skep("machine", "kill", "a")
	killed := time.Now()
	l.Shows("skep service ls", "shop_web")
	l.T.Logf("the next command ended %.1f s after the context's server was killed", time.Since(killed).Seconds())
	dockerUsesContext(l, "b", "c")

	l.Prints("b", "service ps --no-trunc shop_db", "skep node recover a")
	l.Shows(r.typed(l, incidentsPage, "skep status"), "is down")
	l.Running("b", "shop_web", 3)
	l.Shows(r.typed(l, incidentsPage, "node recover")+"\ncurl https://shop.example.com", "Hello, visitor 4\n")
}
