//go:build root

package operations

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/chromium"
	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fixtures/gitea"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestDashboard uses the web page in a browser: all screens and actions, by mouse and by keyboard,
// as large as a desk and as small as a phone, and while a node dies. The script says what it does.
func TestDashboard(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "m1", "w1", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"})
	f.Load("busybox", "m1", "w1", "w2")
	for _, m := range []string{"m1", "w1", "w2"} {
		f.Do(m, "tag busybox localhost:5999/busybox") // a registry that refuses at once
	}
	for _, line := range []string{
		"--name talk --replicas 2 --env COLOUR=green --publish 8080:80 busybox", // its shell is the command below
		"--name everywhere --mode global busybox",
		"--name stuck --constraint node.labels.disk==ssd busybox",
	} {
		f.Do("m1", "service create -d -q --no-resolve-image --stop-grace-period 0s "+line, "sh", "-c", "n=0; while :; do n=$((n+1)); echo line $n; sleep 1; done")
	}
	f.Do("m1", "swarm update --keep-data=false") // so that a drain warns of its data
	f.Do("m1", "service create -d -q --no-resolve-image --stop-grace-period 0s --name ledger --constraint node.hostname==w1 "+
		"--mount src=ledger_of_all_orders_and_invoices_since_the_shop_was_opened,dst=/data busybox sh -c",
		"head -c 2097152 /dev/urandom >/data/orders; exec sleep 1000")
	f.Running("m1", "ledger", 1)
	f.Running("m1", "talk", 2)
	f.Running("m1", "everywhere", 3)
	f.Do("m1", "run -d --name plain busybox sh -c", "echo '<b>not bold</b>'; exec sleep 1000")
	motto := filepath.Join(t.TempDir(), "motto")
	fleet.WriteFile(t, motto, "busy as a bee")
	f.Do("m1", "secret create motto "+motto)
	f.Do("m1", "config create motto "+motto)
	socket := "unix://" + f.Socket("m1")
	chromium.RunScript(f, "dashboard.js", "SOCKET="+socket, "PAGE="+command.Dashboard(f, "DOCKER_HOST="+socket))

	// Through ssh://. The script does what ssh would have the other host do.
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\nexec "+fleet.SkepBin()+" -H "+socket+" system dial-stdio\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	link := command.Dashboard(f, "DOCKER_HOST=ssh://m1", "PATH="+dir+":"+os.Getenv("PATH"))
	if r := f.Exec(nil, "curl", "-sSL", "--cookie", "", link); !strings.Contains(r.Out, "everywhere") {
		t.Errorf("through ssh: %s%s", r.Out, r.Err)
	}
	if os.Getenv("SKEP_LONG") != "" { // scenarios use these pages too, but without their scripts and styles
		browseUpkeep(f, socket)
	}
}

// browseUpkeep gives the swarm a gateway, backups, alerts and a limited client, and uses their pages.
func browseUpkeep(f *fleet.Fleet, socket string) {
	const stack, domain = "the-corner-shop", ".a-rather-long-name-for-a-corner-shop.example.com"
	dir, ca, in := f.T.TempDir(), testca.Start(f, "m1", 0), inbox.Start(f, "m1")
	dns, env, reader := filepath.Join(dir, "dns"), filepath.Join(dir, "env"), filepath.Join(f.Root, "m1", "reader.sock")
	m1 := netip.MustParseAddr(f.IP("m1"))
	ca.Names.Store("late"+domain, func() netip.Addr {
		if _, err := os.Stat(dns); err != nil {
			return netip.Addr{}
		}
		return m1
	})
	f.Do("m1", "swarm update --alert-after 5s")
	f.Do("m1", "alert receiver add --no-test on-call "+in.URL+"/works/hunter2")
	f.Do("m1", "alert receiver add --no-test --stack "+stack+" --logs broken "+in.URL+"/fails/hunter2")
	f.Do("m1", "access socket --role read --stack "+stack+" "+reader)
	f.Do("m1", "gateway enable "+ca.Flags)
	backups.AddShare(f, "m1")
	fleet.WriteFile(f.T, env, "WORD=swordfish")
	f.Do("m1", "stack deploy --detach --resolve-image never --env-file "+env+" -c testdata/upkeep.yaml "+stack)
	f.Do("m1", "service create -d -q --no-resolve-image --name neighbour --http-host neighbour.example.com --constraint node.labels.none==1 busybox")
	for path, status := range map[string]int{"/": 200, "/missing": 404, "/cgi-bin/fail": 500} {
		webclient.Served(f, "m1", "https://www"+domain+path, ca.Issued, status)
	}
	f.Running("m1", stack+"_orders", 1)
	f.Eventually("the warning that the script acknowledges has its final text", func() string {
		if out := f.Exec(nil, fleet.SkepBin(), "-H", socket, "doctor").Out; !strings.Contains(out, "one manager") || strings.Contains(out, "only copy") {
			return "doctor says: " + out
		}
		return ""
	})
	chromium.RunScript(f, "upkeep.js", "PAGE="+command.Dashboard(f, "DOCKER_HOST="+socket), "READER="+command.Dashboard(f, "DOCKER_HOST=unix://"+reader), "DNS="+dns)
}

// TestDashboardSetsApplicationsUp gets from an empty swarm to two sites in a browser: one from a private
// repository, and one from an uploaded file.
func TestDashboardSetsApplicationsUp(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	server := gitea.Start(f, "m1")
	f.Load("busybox", "m1")
	f.Do("m1", "tag busybox localhost:5999/busybox") // a registry that refuses at once
	ca := testca.Start(f, "m1", 0)
	f.Do("m1", "access enable")
	const branch = "<i>live</i>"
	repo := server.NewRepo("shop")
	repo.Git("checkout", "-q", "-b", branch)
	repo.Push("<b>Open</b> the shop",
		".env.example", "# The <b>first</b> word\nWORD=open\n",
		"Dockerfile", "FROM busybox\nCMD echo $WORD $(cat /run/secrets/key) >/index.html; exec httpd -f\n",
		"compose.yaml", "services: {web: {build: ., environment: [WORD], secrets: [key], stop_grace_period: 0s}}\nsecrets: {key: {file: key.txt}}\n")
	fleet.WriteFile(t, filepath.Join(repo.Dir, "Dockerfile"), "FROM busybox\nCMD echo 'no <b>ledger</b>'; exit 3\n")
	repo.Git("commit", "-qam", "Lose the ledger")
	chromium.RunScript(f, "setup.js", "PAGE="+command.Dashboard(f, "DOCKER_HOST=unix://"+f.Socket("m1")),
		"ACME="+ca.Directory, "ACME_ROOT="+ca.Flags[strings.LastIndex(ca.Flags, " ")+1:], "CLONE="+repo.Dir, "GIT_SSL_CAINFO="+server.CAFile, "no_proxy=*",
		"REPOSITORY="+repo.SSH, "BRANCH="+branch, "HOST_KEY="+server.HostKey, "KEYS="+server.URL+"/api/v1"+repo.API+"/keys", "TOKEN="+server.Token,
		"SHARE="+t.TempDir(), "INBOX="+inbox.Start(f, "m1").URL+"/works/hook",
		"NAMES=MAP *.example.com "+f.IP("m1")+", MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost")
}

// TestDashboardSignIn signs in to the page that managers serve: by password, with a second factor, by token and
// through an OpenID provider.
func TestDashboardSignIn(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	f.Swarm([]string{"m1", "m2"}, nil)
	for _, stack := range []string{"shop", "bank"} {
		f.Do("m1", "service create -d -q --no-resolve-image --constraint node.labels.none==1 --name "+stack+"_web --label com.docker.stack.namespace="+stack+" skep/whoami")
	}
	f.Load("busybox", "m1")
	f.Do("m1", "service create -d -q --no-resolve-image --stop-grace-period 0s --init --constraint node.hostname==m1 --name box busybox sleep 1000")
	box := f.Container(f.Running("m2", "box", 1)[0])
	f.Do("m1", "access enable")
	f.Do("m1", "access create chief --role admin --no-context")
	f.Do("m1", "access create oncall --role operate --no-context")
	token := f.Do("m1", "access create watch --role read --no-context -q")
	var host string // this machine's address in the network of the fleet
	for _, m := range []string{"m1", "m2"} {
		f.Eventually(m+" serves the page", func() string {
			c, err := net.Dial("tcp", f.IP(m)+":2376")
			if err != nil {
				return err.Error()
			}
			defer c.Close()
			host, _, _ = net.SplitHostPort(c.LocalAddr().String())
			return ""
		})
	}
	// The commands go to m2, because the browser uses it next: it has applied a change when it answers.
	chromium.RunScript(f, "signin.js", "MANAGERS="+f.IP("m1")+" "+f.IP("m2"), "TOKEN="+token, "HOST="+host, "TLS="+chromium.ProviderCertificate(f, host),
		"DOCKER_HOST=unix://"+f.Socket("m2"), "BOX="+box)
	f.Eventually("the audit log has the users and their address", func() string {
		log := f.Do("m1", "access log")
		for _, want := range []string{
			`m1 HOST:\d+ POST /ui/sign-in \(oncall\): 401 the name or the password is wrong`, `m1 oncall from HOST:\d+ POST /ui/sign-in \(oncall\): 303`,
			`m2 developer \(shop-team\) from HOST POST /services/\w+/update.*: 200`, `403 visitor is in no group`,
		} {
			if !regexp.MustCompile(strings.ReplaceAll(want, "HOST", host)).MatchString(log) {
				return want + " is not in\n" + log
			}
		}
		return ""
	})
}
